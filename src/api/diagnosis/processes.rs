//! Answer to `GET /v1/cluster/processes`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use switchboard_wire::process_report::{ProcessReport, StalledPart};

use super::phrases::quoted;

/// Path at which a process reports only itself.
pub(crate) const OWN_REPORT: &str = "/v1/cluster/processes?local=true";

/// Answer to `GET /v1/cluster/processes`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ProcessList {
    /// The answering process, the other directory nodes, and our own gateways with a session.
    pub processes: Vec<Process>,
}

/// Role of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProcessRole {
    /// A directory node.
    Directory,
    /// A gateway.
    Gateway,
}

/// Directory node or gateway.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Process {
    /// Role of the process.
    pub role: ProcessRole,
    /// Number of the node, or name of the gateway.
    pub id: String,
    /// Version of the program; `null` if the process does not answer.
    pub version: Option<String>,
    /// State of the process; `null` if it does not answer, or loads its state.
    pub report: Option<ProcessReport>,
}

impl Process {
    pub(crate) fn is_node(&self, id: u64) -> bool {
        self.role == ProcessRole::Directory && self.id.parse() == Ok(id)
    }

    pub(crate) fn is_gateway(&self, name: &str) -> bool {
        self.role == ProcessRole::Gateway && self.id == name
    }

    pub(super) fn answers(&self) -> bool {
        self.version.is_some()
    }

    /// Name in reports and findings, such as `node 2`.
    pub(super) fn name(&self) -> String {
        match self.role {
            ProcessRole::Directory => format!("node {}", self.id),
            ProcessRole::Gateway => format!("gateway {}", quoted(&self.id)),
        }
    }
}

impl ProcessList {
    /// Entry of a directory node.
    pub fn node(&self, id: u64) -> Option<&Process> {
        self.processes.iter().find(|process| process.is_node(id))
    }

    /// Entry of one of our own gateways.
    pub fn gateway(&self, name: &str) -> Option<&Process> {
        self.processes
            .iter()
            .find(|process| process.is_gateway(name))
    }

    /// Stall of a node, by its own report or by that of the leader.
    pub fn stall_of(&self, id: u64) -> Option<StalledPart> {
        let mut stalls = self.reports().flat_map(|(_, it)| &it.stalls);
        Some(stalls.find(|stall| stall.node == id)?.part)
    }

    /// Processes that have reported, each with its report.
    pub(super) fn reports(&self) -> impl Iterator<Item = (&Process, &ProcessReport)> {
        let processes = self.processes.iter();
        processes.filter_map(|process| Some((process, process.report.as_ref()?)))
    }
}
