//! Promises of the cluster that only a server can check, in its exchange with the carriers.

use serde_json::Value;
use switchboard_client::registry::probe::{Observation, Step};

use super::Report;

/// Close code for a process that has broken the protocol.
const VIOLATION: u16 = 1008;

/// Close code of a stream whose session is over, or has a later attachment.
const DETACHED: u16 = 4410;

/// Event and broken promises of one step.
pub(super) fn judge(observation: &Observation, has_balancer: bool) -> Vec<Report> {
    let broken = |promise| Report::BrokenPromise(promise, format!("{observation:?}"));
    let mut reports = Vec::from_iter(event(observation));

    if is_rejection(&observation.step) {
        reports.push(broken("a sound process is accepted"));
    }

    // The stream was open until now. If it is also the latest one and the lease lasts, nothing but
    // a former attachment or an early expiry can be the cause.
    let is_over = matches!(
        observation.step,
        Step::Synced(410 | 412, _) | Step::Closed(DETACHED)
    );
    if is_over && observation.is_latest && observation.has_lease {
        reports.push(broken("I3 an attached session lasts for its lease"));
    }

    if has_balancer && observation.has_lease && new_session(observation).is_some() {
        reports.push(broken("I3 no false offline behind a balancer"));
    }
    reports
}

fn event(observation: &Observation) -> Option<Report> {
    let carrier = &observation.carrier;
    let (kind, details) = match (&observation.step, new_session(observation)) {
        (Step::Attach, _) => ("attempts to attach", format!("asks {carrier}")),
        (_, Some(session)) => ("stream sessions", format!("has {session} at {carrier}")),
        (Step::Attached(200, _), _) => ("changes of carrier", format!("moves to {carrier}")),
        (Step::Closed(code), _) if observation.is_latest => {
            ("streams lost", format!("loses {carrier} with {code}"))
        }
        _ => return None,
    };
    Some(Report::Event(kind, details))
}

/// Session that an `attach` has opened.
fn new_session(observation: &Observation) -> Option<String> {
    let Step::Attached(200, body) = &observation.step else {
        return None;
    };
    let session = parsed(body)["session"].as_str()?.to_owned();
    Some(session).filter(|session| Some(session) != observation.session.as_ref())
}

/// Whether the carrier blames the process.
fn is_rejection(step: &Step) -> bool {
    match step {
        Step::Attach => false,
        Step::Attached(status, body) | Step::Synced(status, body) => {
            matches!(status, 400 | 409 | 413) || parsed(body)["error"]["code"] == "conflict"
        }
        Step::Closed(code) => *code == VIOLATION,
    }
}

fn parsed(body: &str) -> Value {
    serde_json::from_str(body).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken(step: Step, is_latest: bool, has_lease: bool) -> Vec<&'static str> {
        let observation = Observation {
            step,
            carrier: String::from("gw-1"),
            session: Some(String::from("s-4")),
            is_latest,
            has_lease,
        };
        let promise = |report| match report {
            Report::BrokenPromise(promise, _) => Some(promise),
            Report::Event(..) => None,
        };
        let reports = judge(&observation, true);
        reports.into_iter().filter_map(promise).collect()
    }

    #[test]
    fn each_broken_promise_is_found_and_no_kept_one() {
        let attached = |session| Step::Attached(200, format!(r#"{{"session":"{session}"}}"#));
        assert!(broken(attached("s-4"), false, true).is_empty());
        assert!(broken(attached("s-9"), false, false).is_empty());
        assert!(broken(Step::Closed(DETACHED), false, true).is_empty());
        assert!(broken(Step::Synced(410, String::new()), true, false).is_empty());

        let offline = ["I3 no false offline behind a balancer"];
        assert_eq!(broken(attached("s-9"), false, true), offline);

        let early = ["I3 an attached session lasts for its lease"];
        assert_eq!(broken(Step::Closed(DETACHED), true, true), early);
        assert_eq!(broken(Step::Synced(412, String::new()), true, true), early);

        let rejected = ["a sound process is accepted"];
        let conflict = String::from(r#"{"error":{"code":"conflict"}}"#);
        assert_eq!(broken(Step::Synced(200, conflict), true, true), rejected);
        assert_eq!(broken(Step::Closed(VIOLATION), false, false), rejected);
    }
}
