//! Server CPU time of a push of 100 bytes to one of 1,000 clients, beside other servers and a
//! floor. All servers run at once and take turns; the clients count what they receive.

pub(crate) mod bare;
mod callers;
mod clients;
pub(crate) mod servers;

use std::time::Duration;

use switchboard_test_kit::{cpu_seconds, installed_as, kernel_seconds};
use tokio::time::sleep;

use super::plot::{self, Bar};
use super::processes::{Cluster, Process};
use super::table::{Table, Target, median};
use callers::Callers;
use clients::{Clients, Dialect};

const CLIENTS: usize = 1000;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(2);

/// Servers of one system, with their clients.
struct Contender {
    name: &'static str,
    pids: Vec<u32>,
    clients: Clients,
    callers: Callers,
    /// Processes that end with the contender.
    _processes: Box<dyn std::any::Any>,
}

impl Contender {
    /// Switchboard with its clients at the last gateway, and its callers at the first. The CPU time
    /// is that of the gateways and of the nodes, which confirm their views.
    async fn switchboard(name: &'static str, cluster: &Cluster, gateways: Vec<Process>, batch: usize) -> Self {
        let exit = gateways.last().expect("there is a gateway");
        Self {
            name,
            pids: gateways.iter().chain(&cluster.nodes).map(Process::pid).collect(),
            clients: Clients::connect(&exit.clients, Dialect::Switchboard).await,
            callers: Callers::http(cluster.dir(), &gateways[0].api, batch),
            _processes: Box::new(gateways),
        }
    }

    /// Microseconds of CPU time for each message that a client has received: all of it, and the
    /// part in the kernel.
    async fn cpu_us(&self) -> [f64; 2] {
        let cpu = || [cpu_seconds, kernel_seconds].map(|of| self.pids.iter().copied().map(of).sum::<f64>());
        let (before, received) = (cpu(), self.clients.received());
        let answered = self.callers.run(ROUND).await;
        let received = self.clients.settled().await - received;
        assert!(received >= answered && answered > 0, "{}: {received} of {answered} messages arrived", self.name);
        let after = cpu();
        [0, 1].map(|part| (after[part] - before[part]) * 1e6 / received as f64)
    }
}

/// Measures the contenders in turns, and reports the first one beside each other one. The second
/// one has the target.
async fn compare(table: &mut Table, what: &str, ratio: f64, contenders: Vec<Option<Contender>>) -> Vec<Bar> {
    let has_rival = contenders[1].is_some();
    let contenders: Vec<Contender> = contenders.into_iter().flatten().collect();
    let mut rounds = vec![Vec::new(); contenders.len()];
    sleep(ROUND / 4).await;
    for _ in 0..ROUNDS {
        for (contender, rounds) in contenders.iter().zip(&mut rounds) {
            rounds.push(contender.cpu_us().await);
        }
    }
    let of = |rounds: &[[f64; 2]], part: usize| median(&rounds.iter().map(|round| round[part]).collect::<Vec<_>>());
    let (own, mut bars) = (of(&rounds[0], 0).0, Vec::new());
    for (position, (contender, rounds)) in contenders.iter().zip(&rounds).enumerate() {
        let ((cpu_us, low, high), kernel) = (of(rounds, 0), of(rounds, 1).0);
        println!("  {what}, {}: {cpu_us:.1} us ({low:.1} to {high:.1}), {kernel:.1} in the kernel", contender.name);
        let target = if position == 1 && has_rival { Target::RatioAtMost(ratio) } else { Target::None };
        if position > 0 {
            table.line(&format!("CPU time of a push, {what}"), "us", target, own, Some((contender.name, cpu_us)));
        }
        let is_own = contender.name.starts_with("Switchboard");
        bars.push(Bar { label: format!("{what}: {}", contender.name), value: cpu_us, is_own });
    }
    bars
}

pub(crate) async fn run(table: &mut Table) {
    if installed_as(&["wrk"]).is_none() {
        return;
    }
    let cluster = Cluster::start().await;
    let own = async |cluster: &Cluster, name, numbers: &[usize], batch| {
        let mut gateways = Vec::new();
        for n in numbers {
            gateways.push(cluster.gateway(*n, "3s").await);
        }
        Some(Contender::switchboard(name, cluster, gateways, batch).await)
    };
    let one = vec![
        own(&cluster, "Switchboard", &[1], 1).await,
        servers::nchan(&cluster).await,
        Some(servers::bare(&cluster).await),
    ];
    let mut bars = compare(table, "one server", 1.25, one).await;
    let (cluster, secured) = (Cluster::start().await, super::tls::start_encrypted().await);
    let across = vec![
        own(&cluster, "Switchboard", &[1, 2], 1).await,
        servers::nchan_with_redis(&cluster).await,
        Some(servers::bare_pair(&cluster, 1).await),
        servers::socket_io(&cluster).await,
        own(&secured, "Switchboard, encrypted streams", &[1, 2], 1).await,
    ];
    bars.extend(compare(table, "across", 0.8, across).await);
    drop(secured);
    let cluster = Cluster::start().await;
    let batched = vec![
        own(&cluster, "Switchboard", &[1, 2], callers::BATCH).await,
        servers::nats(&cluster).await,
        Some(servers::bare_pair(&cluster, callers::BATCH).await),
    ];
    bars.extend(compare(table, "100 a request", 1.0, batched).await);
    plot::draw("pushes", "Server CPU time of a push in microseconds", &bars);
}
