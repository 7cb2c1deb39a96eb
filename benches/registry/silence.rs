//! Time until no look-up names a killed or a frozen server.

use std::time::Duration;

use futures_util::future::join_all;
use switchboard_test_kit::Signal;
use tokio::time::{Instant, sleep, timeout};

use super::clients::Client;
use super::fleet::{Fleet, System};
use super::scale::Scale;
use super::table::{Table, spread};
use switchboard_test_support::patience;

/// Clients of each server.
const CLIENTS: usize = 20;

/// Interval between two look-ups.
const POLL: Duration = Duration::from_millis(5);

pub(crate) async fn run(systems: &[System], scale: &Scale, table: &mut Table) {
    let (mut killed, mut frozen) = (Vec::new(), Vec::new());
    // The registries in Redis wait for most of the time, so they are measured at once.
    for group in
        systems.chunk_by(|one, other| *one != System::Switchboard && *other != System::Switchboard)
    {
        let measured = join_all(group.iter().map(async |system| {
            let fleet = Fleet::start(*system, 2 * scale.silenced, scale).await;
            (*system, silence(&fleet, scale).await)
        }));
        for (system, mut times) in measured.await {
            frozen.push((system, spread(times.split_off(scale.silenced))));
            killed.push((system, spread(times)));
        }
    }
    table.line("entries of a killed server are gone after", &killed);
    table.line("entries of a frozen server are gone after", &frozen);
}

/// Kills the first half of the servers and freezes the others. Returns the time until each is gone
/// from all look-ups of its users.
async fn silence(fleet: &Fleet, scale: &Scale) -> Vec<Duration> {
    let silenced = (0..2 * scale.silenced).map(async |server| {
        let users: Vec<String> = (0..CLIENTS)
            .map(|n| format!("silent-{server}-{n}"))
            .collect();
        let clients = join_all(
            users
                .iter()
                .map(|user| Client::open(fleet.clients(server), user)),
        )
        .await;
        assert!(
            clients.iter().all(Client::is_served),
            "server {server} refuses clients"
        );
        // At any point between two renewals.
        let share = (server % scale.silenced) as f64 / scale.silenced as f64;
        sleep(scale.renew_every.mul_f64(share)).await;
        let began = Instant::now();
        fleet.signal(
            server,
            if server < scale.silenced {
                Signal::KILL
            } else {
                Signal::STOP
            },
        );
        let gone = async {
            for user in &users {
                while fleet.names(user, server).await {
                    sleep(POLL).await;
                }
            }
        };
        let limit = Duration::from_secs(scale.ttl_s) + patience();
        assert!(
            timeout(limit, gone).await.is_ok(),
            "after {limit:?}, look-ups still name server {server}"
        );
        began.elapsed()
    });
    join_all(silenced).await
}
