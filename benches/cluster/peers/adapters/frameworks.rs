//! The frameworks, and the adapters that each of them runs on.

use std::path::Path;
use std::process::Command;

use crate::peers::clients::Dialect;
use crate::peers::fleet::node_flags;
use crate::table::Target;

pub(super) struct Framework {
    pub(super) name: &'static str,
    /// Flag that selects this framework.
    pub(super) flag: &'static str,
    /// Folder of the server, and the folders that it imports by their paths.
    pub(super) folder: &'static str,
    pub(super) libraries: &'static [&'static str],
    /// Command for a server in the installed folder, without its arguments.
    pub(super) server: fn(&Path) -> Command,
    pub(super) dialect: Dialect,
    /// Paced emits per second, from all servers together.
    pub(super) rate: f64,
    /// Emits and joins of each server before the first measured one.
    pub(super) warm_up_emits: u64,
    pub(super) warm_up_joins: u64,
    /// Rate and length of a paced part of the warm-up, as multiples of a measured turn. Single
    /// emits take other paths than bursts.
    pub(super) warm_up_pace: u32,
    /// The table has the first setup beside each other one.
    pub(super) setups: &'static [Setup],
}

/// Adapter or channel layer, with its settings.
pub(super) struct Setup {
    pub(super) name: &'static str,
    /// Name among the arguments of the server.
    pub(super) argument: &'static str,
    pub(super) is_on_redis: bool,
    /// Whether the servers have no adapter. Only the CPU time of their emits is measured.
    pub(super) is_floor: bool,
    /// Target for the CPU time of the first setup beside this one.
    pub(super) cpu_target: Target,
    /// The same for the time of joins in a row.
    pub(super) row_target: Target,
}

impl Setup {
    const fn switchboard(name: &'static str, argument: &'static str) -> Self {
        Self {
            name,
            argument,
            is_on_redis: false,
            is_floor: false,
            cpu_target: Target::None,
            row_target: Target::None,
        }
    }

    const fn redis(name: &'static str, argument: &'static str, cpu_target: Target) -> Self {
        Self {
            name,
            argument,
            is_on_redis: true,
            is_floor: false,
            cpu_target,
            row_target: Target::None,
        }
    }
}

pub(super) static FRAMEWORKS: [Framework; 2] = [
    Framework {
        name: "Socket.IO",
        flag: "--socket.io",
        folder: "benches/cluster/peers/socket-io",
        libraries: &["clients/node", "benches/cluster/peers/ws-server"],
        server: |folder| interpreted(Path::new("node"), node_flags(), &folder.join("rooms.js")),
        dialect: Dialect::SocketIo,
        rate: 1000.0,
        warm_up_emits: 15_000,
        warm_up_joins: 2000,
        warm_up_pace: 3,
        setups: &[
            Setup::switchboard("Switchboard, targeted rooms", "targeted"),
            Setup::redis("classic Redis adapter", "classic", Target::RatioAtMost(0.5)),
            Setup::redis(
                "sharded Redis adapter",
                "sharded",
                Target::RatioAtMost(1.25),
            ),
            Setup::switchboard("Switchboard, no targeted rooms", "untargeted"),
            Setup {
                is_floor: true,
                ..Setup::redis("floor: direct connections", "direct", Target::None)
            },
        ],
    },
    Framework {
        name: "Channels",
        flag: "--channels",
        folder: "benches/cluster/peers/channels",
        libraries: &[],
        server: |folder| {
            interpreted(
                &folder.join(".venv/bin/python"),
                &[],
                &folder.join("server.py"),
            )
        },
        dialect: Dialect::OwnServer,
        rate: 300.0,
        warm_up_emits: 300,
        warm_up_joins: 100,
        warm_up_pace: 1,
        setups: &[
            Setup::switchboard("Switchboard", "switchboard"),
            Setup {
                row_target: Target::RatioAtMost(4.0),
                ..Setup::redis("RedisChannelLayer", "core", Target::None)
            },
            Setup::redis("RedisPubSubChannelLayer", "pub-sub", Target::None),
        ],
    },
];

fn interpreted(interpreter: &Path, flags: &[&str], script: &Path) -> Command {
    let mut command = Command::new(interpreter);
    command.args(flags).arg(script);
    command
}
