//! Sockets in a history of presence, and the times in which their users are certainly members.
//!
//! | operation | key | value |
//! |---|---|---|
//! | `subscribe` | socket | `user` and `gateway`; the result lists the members |
//! | `member_added`, `member_removed` | socket | user |
//! | `leave`, before the client acts | socket | |
//! | `closed`, by the gateway | socket | close code, or null |
//! | `sessions` | | the result has the epoch of each gateway that is not drained |
//!
//! Reads of the directory decide whether a gateway is healthy. So a lease that a slow machine loses
//! counts like one that a fault takes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::Value;

use super::{GRACE_MS, MS};
use crate::history::{Event, Kind, Operation};

/// Part of the grace that the checker demands. The rest is for late close frames and fast clocks.
const CERTAIN_GRACE: u64 = GRACE_MS * MS * 2 / 3;

/// Close code of a drain.
const DRAINED: u16 = 4200;

/// Arrival or departure, as one socket received it.
pub(super) struct Change<'a> {
    pub(super) user: &'a str,
    pub(super) is_added: bool,
    pub(super) event: &'a Event,
}

/// Socket that has sent a subscription.
pub(super) struct Socket<'a> {
    pub(super) name: &'a str,
    pub(super) user: &'a str,
    pub(super) request: &'a Event,
    pub(super) confirmation: Option<&'a Event>,
    pub(super) changes: Vec<Change<'a>>,
    pub(super) end: Option<&'a Event>,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl<'a> Socket<'a> {
    /// Members in the confirmation.
    pub(super) fn first_list(&self) -> impl Iterator<Item = &'a str> {
        self.confirmation
            .and_then(|event| event.value.as_array())
            .into_iter()
            .flatten()
            .map(text)
    }

    /// Members after all changes, and the changes that had no effect.
    pub(super) fn replay(&self) -> (BTreeSet<&'a str>, Vec<&Change<'a>>) {
        let mut list: BTreeSet<_> = self.first_list().collect();
        let mut apply = |change: &Change<'a>| {
            if change.is_added {
                list.insert(change.user)
            } else {
                list.remove(change.user)
            }
        };
        let repeated = self
            .changes
            .iter()
            .filter(|change| !apply(change))
            .collect();
        (list, repeated)
    }

    pub(super) fn is_open(&self) -> bool {
        self.confirmation.is_some() && self.end.is_none()
    }

    /// Time in which this socket certainly keeps its user in the channel.
    fn membership(&self, reads: &[&Operation<'_>]) -> Option<Range<u64>> {
        let by_end = match self.end {
            None => u64::MAX,
            Some(end) if end.f == "leave" => end.time,
            Some(end) if end.value.is_null() || end.value == DRAINED => end.time + CERTAIN_GRACE,
            Some(_) => return None,
        };
        // The session of the socket is the one of this read, or a later one, which ends later.
        let before = reads
            .partition_point(|read| read.known() < Some(self.request.time))
            .checked_sub(1)?;
        let epoch =
            |read: &Operation<'_>| read.result()?[text(&self.request.value["gateway"])].as_u64();
        let session = epoch(reads[before])?;
        let healthy = reads[before..]
            .iter()
            .take_while(|read| epoch(read) == Some(session) && read.began() < by_end);
        Some(self.confirmation?.time..by_end.min(healthy.last()?.began() + CERTAIN_GRACE))
    }
}

/// All sockets, in the order of their requests.
pub(super) fn sockets<'a>(operations: &[Operation<'a>]) -> Vec<Socket<'a>> {
    let (mut sockets, mut positions) = (Vec::new(), BTreeMap::new());
    for operation in operations {
        let (name, request) = (operation.key(), operation.invoked);
        let result = operation.ended.filter(|event| event.kind == Kind::Ok);
        if operation.f() == "subscribe" {
            positions.insert(name, sockets.len());
            let user = text(&request.value["user"]);
            sockets.push(Socket {
                name,
                user,
                request,
                confirmation: result,
                changes: Vec::new(),
                end: None,
            });
        }
        let Some((&position, event)) = positions.get(name).zip(result) else {
            continue;
        };
        match operation.f() {
            f @ ("member_added" | "member_removed") => {
                sockets[position].changes.push(Change {
                    user: text(&event.value),
                    is_added: f == "member_added",
                    event,
                });
            }
            "leave" | "closed" => sockets[position].end = Some(event),
            _ => {}
        }
    }
    sockets
}

/// First visit of a user. A frame may be late by any time, so a departure that a socket receives
/// during a later visit can be that of an earlier one.
pub(super) struct Visit {
    /// Time of the first request.
    pub(super) requested: u64,
    /// Time of certain membership, without a gap since the first request was confirmed.
    pub(super) certain: Range<u64>,
    /// Number of sockets that replaced a lost one within the grace.
    pub(super) returns: usize,
    is_lost: bool,
}

/// First visits by user.
pub(super) fn visits<'a>(
    sockets: &[Socket<'a>],
    operations: &[Operation<'a>],
) -> BTreeMap<&'a str, Visit> {
    let reads: Vec<_> = operations
        .iter()
        .filter(|read| read.f() == "sessions" && read.result().is_some())
        .collect();
    let mut visits = BTreeMap::<&str, Visit>::new();
    for socket in sockets {
        let certain = socket
            .membership(&reads)
            .filter(|time| !time.is_empty())
            .unwrap_or_default();
        let is_lost = socket.end.is_some_and(|end| end.f == "closed");
        match visits.get_mut(socket.user) {
            Some(visit) if visit.certain.contains(&certain.start) => {
                // A user who is back and then leaves has no claim to the rest of a grace.
                visit.certain.end = certain.end;
                visit.returns += usize::from(std::mem::replace(&mut visit.is_lost, is_lost));
            }
            Some(_) => {}
            None => {
                visits.insert(
                    socket.user,
                    Visit {
                        requested: socket.request.time,
                        certain,
                        returns: 0,
                        is_lost,
                    },
                );
            }
        }
    }
    visits
}
