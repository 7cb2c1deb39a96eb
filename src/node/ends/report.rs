//! Counters and log lines for the ends of servers and of their connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use metrics::counter;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::http::ServerEndCause;
use switchboard_wire::server_ends::ServerEnd;

use super::disconnects::DisconnectCause;

/// Maximum log lines per minute for each cause: the workers of one host, but no crash loop.
const LINES_MAX: u32 = 10;

/// Writer of the counters and log lines.
#[derive(Debug)]
pub(super) struct EndReporter {
    process: Arc<str>,
    budgets: Lock<BTreeMap<ServerEndCause, LineBudget>>,
}

impl EndReporter {
    pub(super) fn new(process: &Arc<str>) -> Self {
        Self {
            process: Arc::clone(process),
            budgets: Lock::default(),
        }
    }

    pub(super) fn report_server(&self, end: &ServerEnd) {
        self.count("switchboard_server_ends_total", end.cause.as_str());
        if end.cause == ServerEndCause::Crashed {
            counter!("switchboard_session_deaths_total", "process" => Arc::clone(&self.process))
                .increment(1);
        }

        let line = self.budgets.lock().entry(end.cause).or_default().take();
        if let Some(unlogged) = line {
            log(end, unlogged);
        }
    }

    pub(super) fn count_disconnect(&self, cause: DisconnectCause) {
        self.count("switchboard_server_disconnects_total", cause.as_str());
    }

    fn count(&self, name: &'static str, cause: &'static str) {
        counter!(name, "process" => Arc::clone(&self.process), "cause" => cause).increment(1);
    }
}

/// Log lines that remain in the current minute.
#[derive(Debug, Default)]
struct LineBudget {
    refill: LogThrottle,
    left: u32,
    unlogged: u64,
}

impl LineBudget {
    /// Takes a line, if one is left. Returns the number of refusals since the previous line.
    fn take(&mut self) -> Option<u64> {
        if self.refill.is_due() {
            self.left = LINES_MAX;
        }
        if self.left == 0 {
            self.unlogged += 1;
            return None;
        }

        self.left -= 1;
        Some(std::mem::take(&mut self.unlogged))
    }
}

fn log(end: &ServerEnd, unlogged: u64) {
    let server = &*end.name;
    let carrier = &*end.carrier;
    let epoch = end.epoch;
    let connections = end.connections;
    let unlogged = (unlogged > 0).then_some(unlogged);
    let text = match end.cause {
        ServerEndCause::Closed => "a server has closed its session",
        ServerEndCause::Crashed => "a server's process is gone; its session is over",
        ServerEndCause::CutOff => "a server is cut off, blocked or gone; its session is over",
        ServerEndCause::KeyRevoked => "a server's key or app has ended; its session is over",
    };

    if end.cause == ServerEndCause::Closed {
        tracing::info!(server, epoch, carrier, connections, unlogged, "{text}");
    } else {
        tracing::warn!(server, epoch, carrier, connections, unlogged, "{text}");
    }
}
