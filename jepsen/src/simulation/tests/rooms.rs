//! Members of topics (I18) through the faults that move or end memberships.

use switchboard_gateway::Settings;

use super::script::Process::Gateway;
use super::script::{CLEAN_UP, FAILOVER, PATIENCE, SHARED, SOON, simulate};
use crate::rooms::RESUME_WINDOW;
use crate::simulation::cluster::LEASE;
use crate::simulation::rooms::Rooms;

fn shorten_resumes(settings: &mut Settings) {
    settings.clients.resume_window = RESUME_WINDOW;
}

#[test]
fn rooms_stay_exact_through_a_dead_gateway_a_new_leader_and_a_new_session() {
    simulate(3, [SHARED; 2], |script| {
        script.start_gateways_with(shorten_resumes);
        let rooms = Rooms::start(&mut script.run);
        script.wait(LEASE);

        // The next leader inherits the graces of the dead gateway's members.
        let _witness = script.connect(Gateway(1), "user=witness");
        script.kill(Gateway(1));
        script.until_offline(CLEAN_UP, "witness");
        let leader = script.leader().unwrap();
        script.kill(leader);
        script.wait(FAILOVER);
        script.start(Gateway(1), shorten_resumes);
        script.until_ready(PATIENCE, Gateway(1));

        // This gateway loses its session, and keeps its sockets.
        let mut sleeper = script.connect(Gateway(2), "user=sleeper");
        script.freeze(Gateway(2));
        script.until_offline(PATIENCE, "sleeper");
        script.wait(SOON);
        script.thaw(Gateway(2));
        script.frame(&mut sleeper, "rebound");

        rooms.end(&mut script.run);
        assert_eq!(script.run.book.violation(), None);
    });
}
