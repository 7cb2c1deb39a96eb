//! Disk writes of a node in a day, while connections come and go one by one.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, sleep_until};

use crate::processes::{Cluster, Process};
use crate::realistic::servers::Rooms;
use crate::registrations::Caller;
use crate::table::{Table, Target};
use crate::usage::Usage;

/// Connects per second: those of 10,000 to a million connections that last ten minutes.
const RATES: [u32; 3] = [17, 170, 1700];

const SESSIONS: usize = 64;

/// Connections whose number gives the topics their names.
const CONNECTIONS: u64 = 100_000;

/// Duration of each measurement.
const WINDOW: Duration = Duration::from_secs(20);

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Session, and the number of its connections so far.
struct Session {
    position: usize,
    caller: Caller,
    connects: u64,
}

impl Session {
    /// Registers a connection in each period and unregisters it, each at a random time. Returns the
    /// number of connects.
    async fn churn(&mut self, period: Duration) -> usize {
        let rooms = Rooms::of(CONNECTIONS);
        let began = Instant::now();
        let periods = WINDOW.div_duration_f64(period) as u32;
        for turn in 0..periods {
            let serials = self.connects..self.connects + 1;
            self.connects += 1;

            let arrival = rooms.arrivals(self.position, serials.clone());
            let departure = rooms.departures(self.position, serials);
            for (half, operations) in [(0.0, arrival), (1.0, departure)] {
                let within = period.mul_f64((half + fastrand::f64()) / 2.0);
                sleep_until(began + period * turn + within).await;
                self.caller.apply(operations).await;
            }
        }
        periods as usize
    }
}

pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let pids: Vec<_> = cluster.nodes.iter().map(Process::pid).collect();
    let open = async |position| Session {
        position,
        caller: Caller::new(&cluster, position).await,
        connects: 0,
    };
    let mut sessions = join_all((0..SESSIONS).map(open)).await;

    let rest = Usage::of(&pids, async {
        sleep(WINDOW).await;
        1
    });
    let of_node = rest.await.disk_bytes / pids.len() as f64;
    let gigabytes = of_node * DAY.div_duration_f64(WINDOW) / 1e9;
    let what = "disk writes of a node in a day, without connects";
    table.line(what, "GB", Target::None, gigabytes, None);

    for rate in RATES {
        let period = Duration::from_secs(SESSIONS as u64) / rate;
        let churn = join_all(sessions.iter_mut().map(|session| session.churn(period)));
        let usage = Usage::of(&pids, async { churn.await.into_iter().sum() }).await;

        let each = usage.disk_bytes / pids.len() as f64;
        let gigabytes = each * f64::from(rate) * DAY.as_secs_f64() / 1e9;
        let what = format!("... at {rate} connects a second");
        table.line(&what, "GB", Target::None, gigabytes, None);
        table.line("... ... for each", "B", Target::None, each, None);
        let reached = 1e6 / usage.wait_us;
        table.line("... ... rate reached", "1/s", Target::None, reached, None);
    }
}
