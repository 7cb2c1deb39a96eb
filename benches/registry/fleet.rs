//! Servers with client sockets, and the registry that knows the server of each user.

use std::fmt::{self, Display, Formatter};

use switchboard_test_kit::Signal;

use super::redis_fleet::RedisFleet;
use super::scale::Scale;
use super::switchboard_fleet::SwitchboardFleet;

/// System under comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum System {
    /// Registry in Redis as most teams write it.
    Redis,
    /// Registry in Redis whose commands are atomic and check the owner.
    CarefulRedis,
    Switchboard,
}

impl Display for System {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Redis => "Redis registry",
            Self::CarefulRedis => "careful Redis registry",
            Self::Switchboard => "Switchboard",
        })
    }
}

/// Running servers of one system, numbered from 0.
pub(crate) enum Fleet {
    Redis(RedisFleet),
    Switchboard(SwitchboardFleet),
}

impl Fleet {
    /// Starts servers that serve each user once, and waits until they accept clients.
    pub(crate) async fn start(system: System, servers: usize, scale: &Scale) -> Self {
        match system {
            System::Switchboard => Self::Switchboard(SwitchboardFleet::start(servers).await),
            _ => Self::Redis(
                RedisFleet::start(system == System::CarefulRedis, servers, 0, scale).await,
            ),
        }
    }

    /// Address of a server for clients.
    pub(crate) fn clients(&self, server: usize) -> &str {
        match self {
            Self::Redis(fleet) => fleet.clients(server),
            Self::Switchboard(fleet) => fleet.clients(server),
        }
    }

    /// Sends a signal to a server.
    pub(crate) fn signal(&self, server: usize, signal: Signal) {
        match self {
            Self::Redis(fleet) => fleet.signal(server, signal),
            Self::Switchboard(fleet) => fleet.signal(server, signal),
        }
    }

    /// Whether a look-up of the user names this server.
    pub(crate) async fn names(&self, user: &str, server: usize) -> bool {
        match self {
            Self::Redis(fleet) => fleet.names(user, server).await,
            Self::Switchboard(fleet) => fleet.names(user, server).await,
        }
    }

    /// Sends a message to the server that the registry names for the user.
    pub(crate) async fn push(&self, user: &str) {
        match self {
            Self::Redis(fleet) => fleet.push(user).await,
            Self::Switchboard(fleet) => fleet.push(user).await,
        }
    }

    /// Number of messages for clients that have reached a server.
    pub(crate) async fn handled(&self, server: usize) -> u64 {
        match self {
            Self::Redis(fleet) => fleet.handled(server).await,
            Self::Switchboard(fleet) => fleet.handled(server).await,
        }
    }
}
