//! Settings of the embedded store on a node.

use std::path::PathBuf;
use std::sync::Arc;

/// Settings of the embedded store on a node.
#[derive(Debug, Clone)]
pub struct EngineSettings {
    /// Id of the node.
    pub node: u64,
    /// Folder of the file.
    pub dir: PathBuf,
    /// Maximum size of all records, in bytes.
    pub size_max: u64,
    /// Label of metrics.
    pub process: Arc<str>,
}
