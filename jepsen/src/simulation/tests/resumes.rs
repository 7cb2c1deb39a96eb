//! Resumes at `gw-2` of clients of `gw-1`, while a process stalls or does not answer.

use std::pin::pin;
use std::time::Duration;

use serde_json::json;
use switchboard_gateway::Settings;

use super::clients::Client;
use super::script::Process::{Gateway, Node};
use super::script::{OLDEST_WINS, Process, SHARED, SOON, Script, simulate};

/// Lease of the gateways. Half of it is longer than the timeouts of single requests.
const LEASE: Duration = Duration::from_secs(9);

fn long_lease(settings: &mut Settings) {
    settings.lease = LEASE;
}

/// Query with which a client resumes from its beginning.
fn resume_query(user: &str, client: &Client) -> String {
    let token = client.welcome["resume"].as_str().unwrap();
    format!("user={user}&resume={token}&seq=0")
}

/// Lets a client lose its socket, and leaves a push to its user and one to its topic. Returns the
/// query of its resume.
fn detach(script: &mut Script, user: &str) -> String {
    let client = script.connect(Gateway(1), &format!("user={user}&topics={user}"));
    let query = resume_query(user, &client);
    drop(client);
    script.until_offline(SOON, user);
    assert!(script.connections(Node(1), user).is_empty());

    let waiting = json!({ "data": 1, "ttl_ms": 30_000 });
    let pushed = script.post(Node(1), &format!("/v1/users/{user}/push"), &waiting);
    assert_eq!(pushed.status, 202, "{pushed:?}");
    let pushed = script.post(
        Node(1),
        &format!("/v1/topics/{user}/push"),
        &json!({ "data": 2 }),
    );
    assert!(pushed.status < 500, "{pushed:?}");
    query
}

/// Thaws a process after half a lease, and expects that the client has lost nothing.
fn expect_no_loss_after_stall(script: &mut Script, stalled: Process, mut client: Client) {
    script.wait(LEASE / 2);
    script.thaw(stalled);

    script.welcome(&mut client);
    assert_eq!(client.welcome["resumed"], true);
    assert_eq!(client.welcome["missed"], false);
    for number in [1, 2] {
        let push = script.frame(&mut client, "push");
        assert_eq!([&push["seq"], &push["data"]], [number; 2], "{push}");
    }
}

#[test]
fn a_stall_of_the_old_gateway_loses_nothing() {
    simulate(1, [SHARED; 2], |script| {
        script.start_gateways_with(long_lease);

        // The first resume has to open the stream between the gateways, and the second finds it
        // open.
        for user in ["ann", "bob"] {
            let query = detach(script, user);
            script.freeze(Gateway(1));
            let client = script.open(Gateway(2), &query);
            expect_no_loss_after_stall(script, Gateway(1), client);
        }
    });
}

/// The new gateway has the answer to its first query, and waits for the directory. Then one of the
/// gateways stalls before the hand-over.
#[test]
fn a_stall_of_either_gateway_in_the_middle_of_a_resume_loses_nothing() {
    simulate(1, [SHARED; 2], |script| {
        script.start_gateways_with(long_lease);

        for (user, stalled) in [("ann", Gateway(1)), ("bob", Gateway(2))] {
            let query = detach(script, user);
            script.freeze(Node(1));
            let client = script.open(Gateway(2), &query);

            // The gateway updates its gauges every second.
            script.wait(Duration::from_millis(1100));
            assert_eq!(
                script.metric(Gateway(2), "switchboard_gateway_connections"),
                1.0
            );

            script.freeze(stalled);
            script.thaw(Node(1));
            expect_no_loss_after_stall(script, stalled, client);
        }
    });
}

/// The policy has no room beside the old connection, so the old gateway has to unregister it first.
#[test]
fn a_stall_of_the_directory_loses_nothing() {
    simulate(1, [OLDEST_WINS; 2], |script| {
        script.start_gateways_with(long_lease);
        let silent = script.connect(Gateway(1), "user=ann&topics=room");
        for (path, data) in [("/v1/users/ann/push", 1), ("/v1/topics/room/push", 2)] {
            assert_eq!(
                script.post(Node(1), path, &json!({ "data": data })).status,
                200
            );
        }

        script.freeze(Node(1));
        let client = script.open(Gateway(2), &resume_query("ann", &silent));
        expect_no_loss_after_stall(script, Node(1), client);
    });
}

#[test]
fn only_the_first_client_waits_a_lease_for_a_gateway_that_never_answers() {
    simulate(1, [SHARED; 2], |script| {
        script.start_gateways_with(long_lease);
        let first = detach(script, "ann");
        let second = detach(script, "bob");

        // The new gateway allows 2 s beyond each deadline for the answer.
        let margin = Duration::from_secs(2);
        for (query, wait) in [(first, LEASE + margin), (second, margin)] {
            let began = script.now();
            let mut client = script.open(Gateway(2), &query);
            let mut frame = pin!(client.next());
            let welcome = script.until(wait + SOON, "the welcome", |script| {
                script.reset_streams(Gateway(1), Gateway(2));
                script.poll(&mut frame)
            });

            assert_eq!(welcome["missed"], true, "{welcome}");
            assert!(script.now() - began >= wait);
        }
        let failures = "switchboard_gateway_resume_failures_total";
        assert_eq!(
            script.labelled_metric(Gateway(2), failures, "no_answer"),
            2.0
        );
    });
}
