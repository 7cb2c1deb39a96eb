//! Checkers of the workload `lifetime`, and the records of its history.

pub mod growth;
pub mod service;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Name of the history event with the [`Schedule`].
pub const SCHEDULE: &str = "schedule";

/// Name of the operations whose result is a [`Visit`]. Their arguments are the `protocol`, and the
/// position of the `stage` in the schedule.
pub const VISIT: &str = "visit";

/// Stages of a run in their order, each with its amount.
pub type Schedule = Vec<(Stage, u64)>;

/// Step in the life of a cluster. The history has it as a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// Creation of the app.
    Setup,
    /// Restart of all processes, with a new secret for client tokens.
    RollingRestart,
    /// Replacement of all nodes by nodes at other addresses.
    MoveNodes,
    /// Replacement of all nodes, each after its death.
    ReplaceNodes,
    /// Replacement of all other credentials.
    Rotation,
    /// Replacement of the API key and of the app's secret.
    ServiceKeys,
    /// Backup for all restores.
    Backup,
    /// New cluster from the backup.
    Restore,
    /// Transfers of the leadership.
    LeaderChanges,
    /// Gateways that come and go.
    GatewayNames,
    /// Writes, then a snapshot of every node. The amount is in MiB.
    Snapshots,
    /// Quick start of the README.
    QuickStart,
}

impl Stage {
    /// Name in the history.
    pub fn name(self) -> String {
        json!(self)
            .as_str()
            .expect("a stage is serialized as its name")
            .to_owned()
    }
}

/// Kind of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Protocol {
    /// Switchboard's own protocol, in the default app.
    Native,
    /// The same in another app.
    NativeOfApp,
    /// goim over TCP.
    Goim,
    /// Pusher, signed in and in a presence channel.
    Pusher,
}

impl Protocol {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Native, Self::NativeOfApp, Self::Goim, Self::Pusher];
}

/// Answers that the cluster gave about one connected client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Visit {
    /// Gateway of the client.
    pub gateway: String,
    /// Gateways of the user's connections, by the process that was asked.
    pub found: BTreeMap<String, Vec<String>>,
    /// Process that accepted the push.
    pub sender: String,
    /// Data of the push.
    pub sent: String,
    /// Data of the first push that the client got, if any.
    pub received: Option<Value>,
}

impl Visit {
    /// Description of the first wrong answer.
    pub fn fault(&self) -> Option<String> {
        let Self {
            gateway,
            found,
            sender,
            sent,
            received,
        } = self;
        if let Some((process, wrong)) = found
            .iter()
            .find(|(_, found)| **found != [gateway.as_str()])
        {
            return Some(format!(
                "{process} finds a client of {gateway} at {wrong:?}"
            ));
        }
        let is_received = received.as_ref().is_some_and(|data| data == sent);
        (!is_received).then(|| {
            format!("{sender} accepted {sent:?} for a client of {gateway}, which got {received:?}")
        })
    }
}
