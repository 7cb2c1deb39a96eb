//! Surroundings of the clients of a run.

use std::sync::Arc;

use switchboard_test_kit::http::Client as HttpClient;
use tokio::sync::watch::Receiver;

use super::cluster::Addresses;
use crate::age::Past;
use crate::history::Recorder;

/// Access of a workload to the cluster and the history.
#[derive(Clone)]
pub struct Context {
    /// Recorder of all operations.
    pub recorder: Recorder,
    /// Addresses of all processes.
    pub addresses: Addresses,
    /// HTTP client with one connection pool for all services.
    pub http: Arc<HttpClient>,
    /// Seed of the run, from which all random choices derive.
    pub seed: u64,
    /// Numbers that the cluster has used before the run; `None` for a new one.
    pub past: Option<Past>,
    /// Set when clients must stop.
    pub stop: Receiver<bool>,
}
