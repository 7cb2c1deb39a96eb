//! Clients and streams that a drained gateway or server still has.

use switchboard_wire::http::DrainAnswer;

use crate::cli::first_commands::quoted;
use crate::cli::phrases::counted;
use crate::cli::sessions::Sessions;

/// Place to which the streams of a drained gateway can move.
#[derive(Debug, Default, PartialEq, Eq)]
enum Destination {
    /// Another gateway accepts streams, or that is not known.
    #[default]
    Possible,
    /// All other gateways are drained, such as this one.
    Drained(String),
    /// No other gateway runs.
    Missing,
}

impl Destination {
    fn of(name: &str, sessions: &Sessions) -> Self {
        let others = || sessions.carriers().filter(|gateway| gateway.id != name);
        if others().any(|gateway| !gateway.draining) {
            return Self::Possible;
        }
        others()
            .next()
            .map_or(Self::Missing, |gateway| Self::Drained(gateway.id.clone()))
    }
}

/// Remaining load of a drained process.
#[derive(Debug, Default)]
pub(super) struct Load {
    pub(super) clients: u64,
    pub(super) streams: u64,
    /// Connections of the servers behind the streams.
    carried_connections: u64,
    destination: Destination,
    is_server: bool,
}

impl Load {
    pub(super) fn of(name: &str, sessions: &Sessions) -> Self {
        // A process without a session has no clients.
        let session = sessions.named(name);
        Self {
            clients: session.map_or(0, |session| session.connections),
            streams: sessions.carried_by(name).count() as u64,
            carried_connections: sessions
                .carried_by(name)
                .map(|server| server.connections)
                .sum(),
            destination: Destination::of(name, sessions),
            is_server: session.is_some_and(|session| session.carrier.is_some()),
        }
    }

    /// Load for a key that may not list gateways, if the answer to the drain shows none.
    pub(super) fn of_idle(report: &DrainAnswer) -> Option<Self> {
        let is_idle = report.connections == Some(0) && report.streams.unwrap_or(0) == 0;
        is_idle.then(Self::default)
    }

    pub(super) fn is_of_server(&self) -> bool {
        self.is_server
    }

    /// Whether a longer wait would change nothing.
    pub(super) fn is_final(&self) -> bool {
        self.clients == 0 && (self.streams == 0 || self.destination != Destination::Possible)
    }

    /// Problem and remedy if streams have nowhere to go.
    pub(super) fn dead_end(&self, name: &str) -> Option<String> {
        if self.streams == 0 {
            return None;
        }

        let (why, remedy) = match &self.destination {
            Destination::Possible => return None,
            Destination::Drained(other) => (
                "all other gateways are drained",
                format!("run `switchboard gateways undrain {}`", quoted(other)),
            ),
            Destination::Missing => (
                "no other gateway accepts streams",
                String::from("start another gateway"),
            ),
        };
        Some(format!(
            "{}, which have nowhere to go: {why}. Stopping {name} takes these users offline, and \
             no new server can join. First {remedy}, then repeat this command",
            self.carried(name)
        ))
    }

    /// Problems and remedies at the end of the wait. The drain is finished if there are none.
    pub(super) fn problems(&self, name: &str) -> Vec<String> {
        let mut problems = Vec::new();
        if self.clients > 0 {
            let why = if self.is_server {
                "a server has to close its sockets itself when its registry reports the drain"
            } else {
                "see its log; its lease may be over, it can't reach the directory, or it is a \
                 custom gateway that closes no sockets at a drain"
            };
            let clients = counted(self.clients, "client");
            problems.push(format!(
                "{name} still has {clients} after the deadline: {why}"
            ));
        }

        if let Some(dead_end) = self.dead_end(name) {
            problems.push(dead_end);
        } else if self.streams > 0 {
            problems.push(format!(
                "{} after the deadline. Stopping it may take these users offline. Check that the \
                 servers or their balancer have the address of another gateway, and see \
                 `switchboard servers processes` and `switchboard servers refusals`",
                self.carried(name)
            ));
        }
        problems
    }

    fn carried(&self, name: &str) -> String {
        format!(
            "{name} still carries the streams of {} with {}",
            counted(self.streams, "server"),
            counted(self.carried_connections, "connection")
        )
    }
}
