//! Simulated system of the processes: network and clocks.

use std::io;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use switchboard_directory::Entry;
use switchboard_runtime::simulation::{Accept, Pipe, World};

use super::book::Trace;
use super::loads::Loads;
use super::machine::{CurrentProcess, current};
use super::network::Network;

/// Simulated system. All calls refer to the running process.
#[derive(Debug)]
pub(super) struct SimulatedSystem {
    pub(super) network: Network,
    pub(super) book: Trace,
    pub(super) loads: Loads,
    pub(super) used_serials: u64,
}

fn here() -> CurrentProcess {
    current().expect("only processes look around")
}

impl World for SimulatedSystem {
    fn bind(&self, address: &str) -> io::Result<Box<dyn Accept>> {
        self.network
            .bind(here().host, address)
            .map(|acceptor| Box::new(acceptor) as Box<dyn Accept>)
    }

    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Pipe>> {
        match self.network.connect(here().host, address) {
            Ok(connecting) => connecting.boxed(),
            Err(error) => ready(Err(error)).boxed(),
        }
    }

    fn boottime(&self) -> Duration {
        here().boottime()
    }

    fn wall_ms(&self) -> u64 {
        here().wall_ms()
    }

    fn used_serials(&self) -> u64 {
        self.used_serials
    }

    fn load_time(&self) -> Duration {
        self.loads.begin(here().host)
    }

    fn applied(&self, revision: u64, entry: &Entry) {
        self.book.applied(here().host, revision, entry);
    }
}
