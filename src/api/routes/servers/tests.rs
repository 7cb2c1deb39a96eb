//! The list and its findings, for facts that the tests make up.

use std::sync::Arc;

use switchboard_directory::{Attachment, AttachmentId, GatewayAddresses, Session};
use switchboard_push::view::SessionLoad;
use switchboard_wire::http::ServerEndCause::{self, Closed, Crashed, CutOff, KeyRevoked};
use switchboard_wire::http::{RefusedStream, ServerState, StreamRefusalCause};
use switchboard_wire::server_ends::ServerEnd;
use switchboard_wire::stream_report::{StreamClose, StreamEnd, StreamOrigin, StreamReport};

use super::{Facts, ROWS_MAX, list};

const HOUR_MS: u64 = 3_600_000;

impl Facts {
    fn of_two_carriers() -> Self {
        let mut facts = Self {
            carriers: [("gw-1".into(), true), ("gw-2".into(), true)].into(),
            ..Self::default()
        };
        facts.ends.window_ms = 600_000;
        facts
    }

    /// Adds a stream of the application `chat`, whose process ID is its epoch.
    fn stream(&mut self, epoch: u64) -> &mut StreamReport {
        let origin = StreamOrigin {
            application: Some("chat".into()),
            key: Some("chat-1".into()),
            pid: Some(epoch),
            ..StreamOrigin::default()
        };
        self.streams.push(StreamReport {
            id: AttachmentId { epoch, number: 1 },
            name: format!("web-{epoch}").into(),
            origin: origin.into(),
            age_ms: HOUR_MS,
            is_stalled: false,
            draining_ms: None,
            close: None,
        });
        self.streams.last_mut().unwrap()
    }

    fn server(&mut self, epoch: u64) -> &mut StreamReport {
        let attachment = Attachment {
            number: 1,
            carrier: "gw-1".into(),
            peer: Arc::default(),
            app: None,
            url: None,
        };
        let session = Session {
            gateway: format!("web-{epoch}").into(),
            nonce: Arc::default(),
            attempt: 1,
            lease_ms: 10_000,
            addresses: GatewayAddresses::default(),
            attachment: Some(attachment.into()),
        };
        self.servers.push(SessionLoad {
            epoch,
            session: session.into(),
            connections: 10,
        });
        self.stream(epoch)
    }

    fn end(&mut self, epoch: u64, cause: ServerEndCause, end: StreamEnd, age_ms: u64) {
        self.stream(epoch).close = Some(StreamClose { end, age_ms });
        self.ends.ends.push(ServerEnd {
            epoch,
            name: format!("web-{epoch}").into(),
            app: None,
            carrier: "gw-1".into(),
            cause,
            connections: 10,
            age_ms,
        });
    }

    fn refusal(&mut self, cause: StreamRefusalCause, pid: u64) -> &mut RefusedStream {
        self.refused.push(RefusedStream {
            cause,
            app: None,
            application: Some("chat".into()),
            host: None,
            pids: vec![pid],
            remote: "10.0.0.5".into(),
            key: Some("chat-1".into()),
            process: "gateway gw-1".into(),
            count: 9,
            age_ms: 1000,
            lasting_ms: 20_000,
            message: "no".into(),
        });
        self.refused.last_mut().unwrap()
    }

    /// Kinds and levels of the findings.
    fn verdict(&self) -> String {
        let findings = list(self, None).findings.into_iter();
        let each = findings.map(|finding| format!("{} {:?}", finding.kind, finding.level));
        each.collect::<Vec<_>>().join(", ")
    }
}

#[test]
fn a_deploy_during_a_drain_is_no_finding() {
    let mut facts = Facts::of_two_carriers();
    facts.drained.insert("gw-2".into());
    facts.end(1, Closed, StreamEnd::Closed, 500);
    facts.server(2).age_ms = 3000;
    facts.refusal(StreamRefusalCause::Draining, 3);
    assert_eq!(facts.verdict(), "");
}

#[test]
fn a_crash_loop_is_one_row_and_one_finding() {
    let mut facts = Facts::of_two_carriers();
    for epoch in 1..=300 {
        facts.end(epoch, Crashed, StreamEnd::Lost, epoch * 300);
    }
    assert_eq!(facts.verdict(), "crashes Bad");
    facts.server(301);
    assert_eq!(facts.verdict(), "crashes Warn");

    let all = list(&facts, None);
    let title = "300 servers of chat crashed in the last 2 minutes";
    assert_eq!(all.findings[0].title, title);
    assert_eq!(all.applications.len(), 1);
    assert_eq!(all.applications[0].ends.crashed, 300);
    assert_eq!(all.ended.len(), ROWS_MAX);
    assert_eq!(list(&facts, Some(299)).ended[0].name, "web-299");
}

#[test]
fn an_old_crash_counts_only_while_no_server_is_left() {
    let mut facts = Facts::of_two_carriers();
    facts.end(1, Crashed, StreamEnd::Lost, 300_000);
    assert_eq!(facts.verdict(), "crashes Bad");
    facts.server(2);
    assert_eq!(facts.verdict(), "");

    // A restart of the carrier takes the application of the end away.
    facts.streams.remove(0);
    assert_eq!(facts.verdict(), "");
}

#[test]
fn the_advice_for_an_expired_lease_follows_the_end_of_the_stream() {
    for (end, word) in [
        (StreamEnd::Lost, "proxy"),
        (StreamEnd::SessionOver, "blocked"),
        (StreamEnd::Violation, "protocol"),
    ] {
        let mut facts = Facts::of_two_carriers();
        facts.server(1);
        facts.end(2, CutOff, end, 5000);
        assert_eq!(facts.verdict(), "cut_off Bad");
        assert!(list(&facts, None).findings[0].remedy.contains(word));

        facts.server(3).age_ms = 1000;
        assert_eq!(facts.verdict(), "cut_off Warn");
    }
}

#[test]
fn a_revoked_key_is_one_finding_until_the_servers_return() {
    let mut facts = Facts::of_two_carriers();
    facts.end(1, KeyRevoked, StreamEnd::KeyRevoked, 300_000);
    facts.refusal(StreamRefusalCause::Key, 1);
    assert_eq!(facts.verdict(), "key_revoked Bad");

    facts.server(2).age_ms = 500;
    assert_eq!(facts.verdict(), "refused Bad");
    facts.refused[0].age_ms = 20_000;
    assert_eq!(facts.verdict(), "");
}

#[test]
fn a_stray_request_without_a_key_is_no_lockout() {
    for (count, verdict) in [(1, ""), (3, "refused Bad")] {
        let mut facts = Facts::of_two_carriers();
        let refusal = facts.refusal(StreamRefusalCause::Key, 1);
        refusal.key = None;
        refusal.count = count;
        assert_eq!(facts.verdict(), verdict);
    }
}

#[test]
fn drained_carriers_are_bad_only_for_a_server_without_a_stream() {
    let mut facts = Facts::of_two_carriers();
    facts.drained.insert("gw-1".into());
    facts.server(1).draining_ms = Some(100);
    assert_eq!(facts.verdict(), "");
    facts.streams[0].draining_ms = Some(20_000);
    assert_eq!(facts.verdict(), "no_carrier Warn");

    facts.drained.insert("gw-2".into());
    facts.refusal(StreamRefusalCause::Draining, 1);
    assert_eq!(facts.verdict(), "no_carrier Warn");
    facts.refusal(StreamRefusalCause::Draining, 2);
    assert_eq!(facts.verdict(), "refused Bad, no_carrier Warn");
}

#[test]
fn a_server_is_serving_only_if_its_carrier_says_so() {
    let mut facts = Facts::of_two_carriers();
    facts.server(1);
    assert_eq!(list(&facts, None).servers[0].state, ServerState::Serving);

    facts.leases.insert(1, 3000);
    assert_eq!(facts.verdict(), "silent Bad");
    facts.streams[0].is_stalled = true;
    assert_eq!(facts.verdict(), "stalled Bad");

    facts.leases.clear();
    facts.streams.clear();
    assert_eq!(facts.verdict(), "detached Bad");
    facts.carriers.insert("gw-1".into(), false);
    assert_eq!(facts.verdict(), "unknown Warn");
    facts.carriers.clear();
    assert_eq!(facts.verdict(), "no_carrier Bad, detached Bad");
}

#[test]
fn callers_without_a_key_displace_no_other_finding() {
    let mut facts = Facts::of_two_carriers();
    facts.server(1).is_stalled = true;
    for pid in 0..500 {
        facts.refusal(StreamRefusalCause::Key, pid).application = Some(format!("a{pid}"));
    }

    let all = list(&facts, None);
    assert_eq!(all.findings[0].kind, "stalled");
    assert_eq!(all.findings.len(), 6);
    assert_eq!(all.applications.len(), 1);
    assert_eq!(all.refused.len(), ROWS_MAX);
}

#[test]
fn an_app_sees_nothing_of_another_one() {
    let mut facts = Facts::of_two_carriers();
    facts.server(1);
    facts.end(2, Crashed, StreamEnd::Lost, 0);
    facts.refusal(StreamRefusalCause::Key, 3);

    facts.retain_apps(|app| app == Some("shop"));
    assert_eq!(list(&facts, None), list(&Facts::of_two_carriers(), None));
}
