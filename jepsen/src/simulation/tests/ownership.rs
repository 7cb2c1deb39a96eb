//! Exclusive connections whose gateway loses its lease, and their successors.

use std::time::Duration;

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Error;

use super::script::Process::Gateway;
use super::script::{
    CLEAN_UP, FAILOVER, NEWEST_WINS, OLDEST_WINS, PATIENCE, Process, SHARED, SOON, Script, simulate,
};
use crate::simulation::cluster::LEASE;

/// Asserts that all processes show this connection of a user, and no other one.
#[track_caller]
fn assert_owner(script: &mut Script, user: &str, id: &Value) {
    for process in [script.nodes(), vec![Gateway(1), Gateway(2)]].concat() {
        assert_eq!(
            script.connections(process, user),
            std::slice::from_ref(id),
            "{process:?}"
        );
    }
}

#[test]
fn a_gateway_that_was_frozen_while_others_took_over_serves_them_no_more() {
    simulate(3, [NEWEST_WINS; 2], |script| {
        script.start_gateways();
        let users = ["ann", "bob", "cat", "dan"];
        let mut stays = script.connect(Gateway(1), "user=stays");
        let mut old = users.map(|user| script.connect(Gateway(1), &format!("user={user}")));
        let mut unacknowledged = Vec::new();
        for (user, client) in users.iter().zip(&mut old) {
            let push = json!({ "data": "before", "ack": "client", "timeout_ms": 9000 });
            unacknowledged.push(script.begin_post(
                Gateway(2),
                format!("/v1/users/{user}/push"),
                &push,
            ));
            assert_eq!(script.frame(client, "push")["data"], "before");
        }

        // Frames of the clients and pushes to them now wait for the gateway.
        script.freeze(Gateway(1));
        let froze = script.now();
        let mut queued = Vec::new();
        for (user, client) in users.iter().zip(&mut old) {
            script.send(client, &json!({ "type": "ack", "seq": 1 }));
            script.send(client, &json!({ "type": "dance", "id": 1 }));
            let id = client.id().as_str().unwrap();
            for path in [
                format!("/v1/connections/{id}/push"),
                format!("/v1/users/{user}/push"),
            ] {
                let push = json!({ "data": "queued", "timeout_ms": 400 });
                queued.push(script.begin_post(Gateway(2), path, &push));
            }
        }
        for push in queued {
            let answer = script.finish("a queued push", push).unwrap();
            assert_ne!(answer.body["outcome"], "delivered", "{answer:?}");
        }

        // Two takeovers happen during the lease, so the frozen gateway gets release requests and
        // the new clients wait. The others happen after the end of the lease.
        let mut new = Vec::new();
        for user in &users[..2] {
            new.push(script.open(Gateway(2), &format!("user={user}")));
        }
        for client in &mut new {
            script.welcome(client);
            let waited = script.now() - froze;
            assert!((LEASE * 4 / 5..=CLEAN_UP).contains(&waited), "{waited:?}");
        }
        for user in &users[2..] {
            new.push(script.connect(Gateway(2), &format!("user={user}")));
        }

        script.thaw(Gateway(1));
        for ((user, old), new) in users.iter().zip(&mut old).zip(&mut new) {
            // The client receives the goodbye and nothing else.
            assert_eq!(script.expect_close(old, 4004)["reconnect"], false);
            assert_owner(script, user, new.id());
            script.assert_reached(Gateway(2), user, new);
        }
        for push in unacknowledged {
            let answer = script.finish("a push without an ack", push).unwrap();
            assert!(!answer.body.to_string().contains("acked"), "{answer:?}");
        }
        assert_eq!(
            script.metric(Gateway(1), "switchboard_gateway_self_fenced_total"),
            1.0
        );

        // A user without a takeover keeps the socket.
        let rebound = script.frame(&mut stays, "rebound");
        assert_owner(script, "stays", &rebound["connection"]);
        script.assert_reached(Gateway(2), "stays", &mut stays);
    });
}

#[test]
fn without_a_quorum_exclusive_connections_rest_and_shared_ones_go_on() {
    simulate(3, [SHARED, NEWEST_WINS], |script| {
        script.start_gateways();
        let mut shared = script.connect(Gateway(1), "user=shared");
        let mut exclusive = script.connect(Gateway(2), "user=exclusive");
        script.assert_reached(Gateway(1), "shared", &mut shared);
        script.assert_reached(Gateway(1), "exclusive", &mut exclusive);

        // A gateway serves for four fifths of its lease.
        let frozen = [script.leader().unwrap(), script.follower()];
        for node in frozen {
            script.freeze(node);
        }
        script.wait(LEASE * 4 / 5);

        let push = json!({ "data": "fenced", "timeout_ms": 1000 });
        let answer = script.post(Gateway(1), "/v1/users/exclusive/push", &push);
        assert_eq!(answer.status, 200, "{answer:?}");
        assert_eq!(answer.body["outcome"], "failed", "{answer:?}");
        assert_eq!(answer.body["results"][0]["status"], "fenced", "{answer:?}");
        script.assert_reached(Gateway(1), "shared", &mut shared);

        let cached = script.get(Gateway(1), "/v1/users/exclusive?consistency=cached");
        assert_eq!(cached.status, 200, "{cached:?}");
        assert_eq!(cached.body["online"], true);
        let age = Duration::from_millis(cached.header("x-staleness-ms").unwrap().parse().unwrap());
        assert!(age >= LEASE * 4 / 5, "{age:?}");

        for gateway in [Gateway(1), Gateway(2)] {
            let refusal = script
                .try_open(gateway, "user=new")
                .err()
                .expect("no client is admitted");
            let Error::Http(answer) = *refusal else {
                panic!("{refusal}");
            };
            assert_eq!(answer.status(), 503);
            assert!(answer.headers().contains_key("retry-after"));
        }

        // Both sockets are still open, and the fenced push never arrives.
        for node in frozen {
            script.thaw(node);
        }
        for gateway in [Gateway(1), Gateway(2)] {
            script.until_ready(FAILOVER + SOON, gateway);
        }
        script.assert_reached(Gateway(1), "shared", &mut shared);
        script.assert_reached(Gateway(1), "exclusive", &mut exclusive);
    });
}

#[test]
fn where_the_oldest_wins_a_client_behind_its_own_lost_socket_is_told_to_return() {
    simulate(1, [OLDEST_WINS; 2], |script| {
        script.start_gateways();
        let web = "user=alice&device=web";

        // The socket stays open and silent, as if the network of the client had failed.
        let lost = script.connect(Gateway(1), web);
        for mut client in [Gateway(1), Gateway(2)].map(|gateway| script.open(gateway, web)) {
            let goodbye = script.expect_close(&mut client, 4105);
            assert_eq!(goodbye["reconnect"], true);
            // The owner times out only after the interval of pings.
            assert!(goodbye["after_ms"].as_u64() > Some(25_000), "{goodbye}");
        }
        let mut other_device = script.open(Gateway(2), "user=alice&device=tv");
        script.expect_close(&mut other_device, 4004);
        assert_owner(script, "alice", lost.id());

        script.kill(Gateway(1));
        script.until(
            CLEAN_UP + SOON,
            "the claim of the dead gateway is released",
            |script| {
                let mut client = script.open(Gateway(2), web);
                let frame = script.finish("a frame", client.next());
                if frame["type"] == "welcome" {
                    return Some(());
                }

                assert_eq!(frame["reconnect"], true, "{frame}");
                script.wait(SOON / 2);
                None
            },
        );
    });
}

/// Opens the session of a custom gateway, and returns the request that renews it.
fn open_session(script: &mut Script, at: Process, gateway: &str, lease: Duration) -> Value {
    let mut renewal = json!({ "gateway": gateway, "nonce": "n", "lease_ms": lease.as_millis() });
    let mut opened = script.post(at, "/v1/sessions:sync", &renewal);
    assert_eq!(opened.status, 200, "{opened:?}");
    renewal["session"] = opened.body["session"].take();
    renewal
}

/// Registers a connection of ann, and returns the result.
fn register(script: &mut Script, at: Process, renewal: &Value, serial: u64, policy: &str) -> Value {
    let op = json!({ "op": "register", "serial": serial, "user": "ann", "policy": policy });
    let mut body = renewal.clone();
    body["ops"] = json!([op]);
    let mut answer = script.post(at, "/v1/sessions:sync", &body);
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.body["results"][0].take()
}

#[test]
fn a_claim_outlives_the_leader_and_the_next_one_counts_a_whole_lease() {
    simulate(3, [SHARED; 2], |script| {
        let lease = LEASE * 4 / 3;
        let node = script.follower();
        script.until(PATIENCE, "the node is ready", |script| {
            (script.get(node, "/readyz").status == 200).then_some(())
        });
        let old = open_session(script, node, "old", lease);
        let new = open_session(script, node, "new", Duration::from_secs(60));
        register(script, node, &old, 1, "newest_wins");

        // The custom gateway ends the session without the promise that it stopped serving.
        let path = format!("/v1/sessions/{}", old["session"].as_str().unwrap());
        assert_eq!(
            script.request(node, "DELETE", &path, String::new()).status,
            204
        );
        assert!(script.connections(node, "ann").is_empty());
        let waiting = register(script, node, &new, 1, "newest_wins");
        assert_eq!(waiting["pending"], true, "{waiting}");
        let refused = register(script, node, &new, 2, "oldest_wins");
        assert_eq!(refused["error"]["code"], "conflict", "{refused}");
        assert_eq!(refused["error"]["temporary"], true, "{refused}");

        // After half of the lease, a new leader takes over, which does not know of the first half.
        script.wait(lease / 2);
        script.kill(script.leader().unwrap());
        script.until(FAILOVER, "another node leads", |script| script.leader());

        let margin = Duration::from_millis(50);
        script.wait(lease - margin);
        assert!(script.connections(node, "ann").is_empty());
        script.wait(margin + SOON);
        let epoch = new["session"].as_str().unwrap().trim_start_matches("s-");
        assert_eq!(script.connections(node, "ann"), [format!("c-{epoch}-1")]);
    });
}
