//! Lists of subscribers that other gateways have got from this one, so that their next answers
//! carry only the differences.
//!
//! Each answer names a *cursor*, which the caller passes as the version that it knows. A cursor
//! works once. For an unknown one the caller gets the whole list, because no version equals it.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::Range;
use std::time::Duration;

use switchboard_directory::ConnectionId;
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random::{self, Hashing};
use switchboard_wire::peer::{GatewayAnswer, Member, Subscriber};
use tokio::time::Instant;

/// Values of cursors: far above the versions of topics, and within a signed number.
const CURSORS: Range<u64> = 1 << 62..1 << 63;

/// Time for the next query of a caller, which usually comes within 0.1 s.
const KEPT_FOR: Duration = Duration::from_secs(10);

/// Latest answers whose lists are kept.
const ANSWERS_MAX: usize = 65_536;

/// Lists whose callers have not asked again yet, by cursor.
#[derive(Debug, Default)]
pub(crate) struct SentLists {
    hashing: Hashing,
    lists: Lock<ExpiringMap<u64, SentList, Instant>>,
}

#[derive(Debug)]
struct SentList {
    version: u64,
    /// Hash of each subscriber's data.
    hashes: BTreeMap<ConnectionId, u64>,
}

impl SentLists {
    /// Answers a query for subscribers. `whole` gives the answer to a caller with a version.
    pub(crate) async fn answer<F: Future<Output = GatewayAnswer>>(
        &self,
        known: Option<u64>,
        whole: impl FnOnce(Option<u64>) -> F,
    ) -> GatewayAnswer {
        if known.is_some_and(|known| !CURSORS.contains(&known)) {
            return whole(known).await;
        }

        let before = known.and_then(|cursor| self.lists.lock().remove(&cursor));
        let mut answer = whole(before.as_ref().map(|list| list.version).or(known)).await;
        let GatewayAnswer::Subscribers {
            version,
            members,
            left,
            cursor,
            ..
        } = &mut answer
        else {
            return answer;
        };
        let Some(members) = members else {
            *cursor = before.map(|list| self.keep(list));
            return answer;
        };

        let hashes: BTreeMap<_, _> = members
            .iter()
            .map(|subscriber| (subscriber.member.id, self.hash(subscriber)))
            .collect();
        if let Some(SentList { hashes: former, .. }) = before {
            members.retain(|subscriber| {
                former.get(&subscriber.member.id) != hashes.get(&subscriber.member.id)
            });
            *left = Some(
                former
                    .into_keys()
                    .filter(|id| !hashes.contains_key(id))
                    .collect(),
            );
        }

        *cursor = Some(self.keep(SentList {
            version: *version,
            hashes,
        }));
        answer
    }

    fn hash(&self, subscriber: &Subscriber) -> u64 {
        let Subscriber {
            member:
                Member {
                    id: _,
                    user,
                    device,
                    meta,
                },
            status,
            replaces,
        } = subscriber;
        self.hashing
            .hash_one((user, device, meta, status, replaces))
    }

    /// Keeps a list, and returns its cursor.
    fn keep(&self, list: SentList) -> u64 {
        let cursor = CURSORS.start + random::below(CURSORS.end - CURSORS.start);
        let now = Instant::now();

        let mut lists = self.lists.lock();
        while lists.pop_expired(now).is_some() || lists.pop_if_full(ANSWERS_MAX).is_some() {}
        lists.insert(cursor, list, now + KEPT_FOR);
        cursor
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    /// Serials of the subscribers in an answer, those that have left, and the cursor.
    type Summary = (Option<Vec<u64>>, Option<Vec<u64>>, Option<u64>);

    /// Asks for a topic that has this version, and these subscribers with their status.
    async fn ask(
        lists: &SentLists,
        known: Option<u64>,
        version: u64,
        all: &[(u64, &str)],
    ) -> Summary {
        let subscriber = |&(serial, status): &(u64, &str)| {
            let member = Member {
                id: ConnectionId { epoch: 1, serial },
                user: "a".into(),
                device: "".into(),
                meta: None,
            };
            Subscriber {
                status: Some(status.into()),
                ..member.into()
            }
        };
        let whole = |known| {
            let members = (known != Some(version)).then(|| all.iter().map(subscriber).collect());
            ready(GatewayAnswer::Subscribers {
                version,
                count: 0,
                members,
                left: None,
                cursor: None,
            })
        };
        let GatewayAnswer::Subscribers {
            members,
            left,
            cursor,
            ..
        } = lists.answer(known, whole).await
        else {
            panic!()
        };
        let members = members.map(|all| {
            all.iter()
                .map(|subscriber| subscriber.member.id.serial)
                .collect()
        });
        (
            members,
            left.map(|all| all.iter().map(|id| id.serial).collect()),
            cursor,
        )
    }

    #[tokio::test]
    async fn a_cursor_gives_the_differences_once_and_a_version_the_whole_list() {
        let lists = SentLists::default();
        let before = [(1, "a"), (2, "a"), (3, "a")];
        let after = [(1, "a"), (2, "b"), (4, "a")];

        let (members, left, first) = ask(&lists, None, 7, &before).await;
        assert_eq!((members, left), (Some(vec![1, 2, 3]), None));
        let (members, _, second) = ask(&lists, first, 7, &before).await;
        assert_eq!(members, None);
        let (members, left, _) = ask(&lists, second, 8, &after).await;
        assert_eq!((members, left), (Some(vec![2, 4]), Some(vec![3])));

        let (members, left, _) = ask(&lists, second, 8, &after).await;
        assert_eq!((members, left), (Some(vec![1, 2, 4]), None));
        assert_eq!(
            ask(&lists, Some(7), 8, &after).await,
            (Some(vec![1, 2, 4]), None, None)
        );
    }
}
