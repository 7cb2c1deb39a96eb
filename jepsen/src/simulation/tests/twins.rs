//! Two gateways with the same id: one of them wins, and the other ends with the reason. They do not
//! alternate.

use std::time::Duration;

use switchboard_gateway::Settings;

use super::clients::Client;
use super::script::Process::{Gateway, Node};
use super::script::{CLEAN_UP, PATIENCE, SHARED, SOON, Script, simulate};

/// Time for which a process tries to get an id that another one holds: a lease and 9 s.
const GIVES_UP: Duration = Duration::from_secs(12);

/// Longest time between two attempts: the leader waits up to 0.5 s for the holder of the id, and
/// the gateway pauses for up to 0.75 s.
const ATTEMPT: Duration = Duration::from_millis(1250);

fn same_id(settings: &mut Settings) {
    settings.id = String::from("same");
}

#[test]
fn of_two_that_start_at_once_under_one_id_one_ends_and_says_why() {
    simulate(3, [SHARED; 2], |script| {
        script.start(Gateway(1), same_id);
        script.start(Gateway(2), same_id);
        let [winner, loser] = script.until(PATIENCE, "one of them has a lease", |script| {
            let orders = [[Gateway(1), Gateway(2)], [Gateway(2), Gateway(1)]];
            orders
                .into_iter()
                .find(|[first, _]| script.has_lease(*first))
        });
        script.until_ready(SOON, winner);
        let mut client = script.connect(winner, "user=calm");

        let end = script.until_ended(GIVES_UP + ATTEMPT, loser);
        for part in ["Err(", "same", "already runs", "--id"] {
            assert!(end.contains(part), "{end}");
        }
        assert_undisturbed(script, &mut client);
    });
}

#[test]
fn a_frozen_one_that_lost_its_id_gives_way_and_does_not_come_back() {
    simulate(3, [SHARED; 2], |script| {
        script.start(Gateway(1), same_id);
        script.until_ready(PATIENCE, Gateway(1));
        let mut first = script.connect(Gateway(1), "user=first");

        script.freeze(Gateway(1));
        script.start(Gateway(2), same_id);
        script.until_ready(CLEAN_UP + ATTEMPT, Gateway(2));
        let mut client = script.connect(Gateway(2), "user=calm");

        script.thaw(Gateway(1));
        script.expect_close(&mut first, 4203);
        drop(first);
        let end = script.until_ended(PATIENCE, Gateway(1));
        assert!(end.contains("this one gives way to it"), "{end}");

        script.start(Gateway(1), same_id);
        let end = script.until_ended(GIVES_UP + ATTEMPT, Gateway(1));
        assert!(end.contains("already runs under the gateway id"), "{end}");
        assert_undisturbed(script, &mut client);
    });
}

/// Asserts that the winner still has its session, and that its client noticed nothing.
fn assert_undisturbed(script: &mut Script, client: &mut Client) {
    let listed = script.get(Node(1), "/v1/gateways").body;
    let gateways = listed["gateways"].as_array().unwrap();
    let epochs: Vec<_> = gateways.iter().map(|gateway| &gateway["epoch"]).collect();
    assert_eq!(epochs, [&client.welcome["epoch"]], "{listed}");

    script.assert_reached(Node(1), "calm", client);
}
