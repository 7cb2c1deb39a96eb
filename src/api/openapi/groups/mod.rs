//! All operations, by subject.

mod apps;
mod cluster;
mod connections;
mod events;
mod gateways;
mod goim;
mod process;
mod pushes;
mod sessions;
mod users;

use super::operation::Group;

/// Groups in the order of the description.
pub(super) const GROUPS: &[Group] = &[
    Group { name: "Pushes", description: "Messages to clients", operations: pushes::OPERATIONS },
    Group { name: "Users", description: "Look-ups, disconnects and bans of users", operations: users::OPERATIONS },
    Group { name: "Connections", description: "Single connections", operations: connections::CONNECTIONS },
    Group { name: "Topics", description: "Topics and their subscribers", operations: connections::TOPICS },
    Group { name: "Gateways", description: "Gateways and totals", operations: gateways::OPERATIONS },
    Group { name: "Events", description: "Watches and webhooks", operations: events::OPERATIONS },
    Group { name: "Sessions", description: "Sessions of custom gateways", operations: sessions::OPERATIONS },
    Group { name: "Process", description: "State of the answering process", operations: process::OPERATIONS },
    Group { name: "Cluster", description: "Directory nodes, snapshots and backups", operations: cluster::CLUSTER },
    Group { name: "Apps", description: "Tenants and their credentials", operations: apps::OPERATIONS },
    Group { name: "Keys", description: "Keys of services, and the audit log", operations: cluster::KEYS },
    Group { name: "goim", description: "HTTP API of goim's services", operations: goim::OPERATIONS },
];
