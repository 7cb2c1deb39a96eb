//! Presence at the sockets of Pusher clients: arrivals and departures come once each and in one
//! order, no connected member leaves, and all lists are right after healing.

mod sockets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use self::sockets::{Change, Socket, Visit, sockets, visits};
use crate::history::{Event, History};
use crate::verdict::{Anomaly, CheckResult};

/// Presence grace of the app, in ms.
pub const GRACE_MS: u64 = 3000;

/// One millisecond in the times of a history.
const MS: u64 = 1_000_000;

/// Delay from which a gateway may have missed retained changes, and sends their net difference.
const BEHIND: u64 = 250 * MS;

type Visits<'a> = BTreeMap<&'a str, Visit>;

/// Checks all sockets. The value of `last-look` is the number of events that count.
pub fn check(history: &History) -> CheckResult {
    let last_look = history
        .of("last-look")
        .first()
        .and_then(|look| look.result()?.as_u64());
    let counted = history
        .events
        .iter()
        .take_while(|event| last_look.is_none_or(|end| (event.index as u64) < end));
    let history = History {
        events: counted.cloned().collect(),
    };
    let operations = history.operations();
    let sockets = sockets(&operations);
    let visits = visits(&sockets, &operations);
    let Order {
        mut anomalies,
        agreed,
        net_differences,
    } = order(&sockets, &visits);
    for socket in &sockets {
        anomalies.extend(check_first_list(socket, &visits));
        anomalies.extend(check_changes(socket, &visits));
    }
    let mut final_lists = 0;
    if last_look.is_some() {
        anomalies.extend(wrong_lists(&sockets));
        final_lists = sockets.iter().filter(|socket| socket.is_open()).count();
    }
    let changes: usize = sockets.iter().map(|socket| socket.changes.len()).sum();
    let returns = visits.values().map(|visit| visit.returns).sum();
    let summary = format!(
        "{} sockets received {changes} arrivals and departures; {returns} times a member lost its socket and had to stay.",
        sockets.len()
    );
    CheckResult::new("presence", &["I3", "I6", "I12"], summary, anomalies)
        .at_least("changes compared between sockets", 200, agreed)
        .at_least("returns within the grace", 1, returns)
        .at_end("final lists", 2, final_lists)
        .figure("net differences", net_differences)
}

/// Whether every open socket lists exactly the users of the open sockets.
pub fn is_settled(history: &History) -> bool {
    wrong_lists(&sockets(&history.operations())).is_empty()
}

fn anomaly(name: &str, socket: &Socket<'_>, what: &str, event: &Event) -> Anomaly {
    let what = format!(
        "{} of {} at {} {what}",
        socket.name, socket.user, socket.request.value["gateway"]
    );
    Anomaly {
        name: name.to_owned(),
        what,
        events: vec![event.index],
    }
}

fn has_subscribed(visits: &Visits<'_>, user: &str, before: &Event) -> bool {
    visits
        .get(user)
        .is_some_and(|visit| visit.requested <= before.time)
}

/// Whether a change came before its user can have left for the first time.
fn is_in_first_visit(visits: &Visits<'_>, change: &Change<'_>) -> bool {
    visits
        .get(change.user)
        .is_some_and(|visit| change.event.time < visit.certain.end)
}

fn check_first_list(socket: &Socket<'_>, visits: &Visits<'_>) -> Vec<Anomaly> {
    let Some(event) = socket.confirmation else {
        return Vec::new();
    };
    let (mut list, mut found) = (BTreeSet::new(), Vec::new());
    for user in socket.first_list() {
        if !list.insert(user) {
            found.push(anomaly(
                "member twice",
                socket,
                &format!("got a list with {user} twice"),
                event,
            ));
        } else if !has_subscribed(visits, user, event) {
            found.push(anomaly(
                "phantom member",
                socket,
                &format!("lists {user}, who had not subscribed"),
                event,
            ));
        }
    }
    for (user, Visit { certain, .. }) in visits {
        let is_member = *user == socket.user
            || (certain.contains(&socket.request.time) && certain.contains(&event.time));
        if is_member && !list.contains(user) {
            found.push(anomaly(
                "missing member",
                socket,
                &format!("got a list without {user}"),
                event,
            ));
        }
    }
    found
}

fn check_changes(socket: &Socket<'_>, visits: &Visits<'_>) -> Vec<Anomaly> {
    let report = |name, change: &Change<'_>, why: &str| {
        anomaly(
            name,
            socket,
            &format!("got {} of {}, {why}", change.event.f, change.user),
            change.event,
        )
    };
    let wrong = socket.changes.iter().filter_map(|change| {
        if change.user == socket.user {
            Some(report("own change", change, "its own user"))
        } else if !has_subscribed(visits, change.user, change.event) {
            Some(report("phantom member", change, "who had not subscribed"))
        } else if !change.is_added && is_in_first_visit(visits, change) {
            Some(report(
                "false departure",
                change,
                "who was connected or within the grace",
            ))
        } else {
            None
        }
    });
    let repeated = socket
        .replay()
        .1
        .into_iter()
        .map(|change| report("repeated change", change, "which changes nothing"));
    wrong.chain(repeated).collect()
}

fn wrong_lists(sockets: &[Socket<'_>]) -> Vec<Anomaly> {
    let open = || sockets.iter().filter(|socket| socket.is_open());
    let members: BTreeSet<_> = open().map(|socket| socket.user).collect();
    let wrong = open().filter_map(|socket| {
        let (list, _) = socket.replay();
        let what = format!(
            "lacks {:?} and still lists {:?} after healing",
            &members - &list,
            &list - &members
        );
        (list != members).then(|| anomaly("wrong final list", socket, &what, socket.request))
    });
    wrong.collect()
}

/// Result of the comparison between sockets.
#[derive(Default)]
struct Order {
    anomalies: Vec<Anomaly>,
    agreed: usize,
    net_differences: usize,
}

/// Socket, and its changes from the first arrival of some user.
type Tail<'a> = (&'a Socket<'a>, &'a [Change<'a>]);

/// Compares the sockets. Frames have no ids, but the first arrival of a user happens once, so all
/// sockets that received it must receive the same changes after it.
fn order(sockets: &[Socket<'_>], visits: &Visits<'_>) -> Order {
    let mut tails = BTreeMap::<&str, Vec<Tail<'_>>>::new();
    for socket in sockets {
        for (position, change) in socket.changes.iter().enumerate() {
            if change.is_added && is_in_first_visit(visits, change) {
                tails
                    .entry(change.user)
                    .or_default()
                    .push((socket, &socket.changes[position..]));
            }
        }
    }
    let mut order = Order::default();
    for tails in tails.values() {
        for (nth, one) in tails.iter().enumerate() {
            tails[..nth]
                .iter()
                .for_each(|other| order.compare(*one, *other, visits));
        }
    }
    order
}

impl Order {
    /// Compares two tails up to the start of the next pair of tails.
    fn compare(&mut self, (one, ours): Tail<'_>, (other, theirs): Tail<'_>, visits: &Visits<'_>) {
        let is_behind =
            |a: &Change<'_>, b: &Change<'_>| a.event.time.abs_diff(b.event.time) > BEHIND;
        let is_for_both =
            |change: &&Change<'_>| change.user != one.user && change.user != other.user;
        let mut was_behind = is_behind(&ours[0], &theirs[0]);
        for (a, b) in ours[1..]
            .iter()
            .filter(is_for_both)
            .zip(theirs[1..].iter().filter(is_for_both))
        {
            was_behind |= is_behind(a, b);
            if (a.user, a.is_added) != (b.user, b.is_added) {
                if was_behind {
                    self.net_differences += 1;
                } else {
                    let what = format!(
                        "got {} of {} where {} got {} of {}",
                        a.event.f, a.user, other.name, b.event.f, b.user
                    );
                    self.anomalies
                        .push(anomaly("different order", one, &what, a.event));
                }
                return;
            }
            self.agreed += 1;
            if a.is_added && is_in_first_visit(visits, a) && is_in_first_visit(visits, b) {
                return;
            }
        }
    }
}
