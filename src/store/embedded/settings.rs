//! Settings of the embedded store on a node.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use super::review::ConfirmedRules;
use super::room::DiskSpace;

/// Settings of the embedded store on a node.
pub struct EngineSettings {
    /// Folder of the file.
    pub dir: PathBuf,
    /// Place for that folder if a store arrives while it has one that was never handed over.
    pub former_dir: PathBuf,
    /// Maximum size of all records, in bytes.
    pub size_max: u64,
    /// Source of the free space. It must not block.
    pub disk: Box<dyn Fn() -> DiskSpace + Send + Sync>,
    /// Source of the rules, while the directory has chosen this node. It must not block.
    pub rules: Box<dyn Fn() -> Option<ConfirmedRules> + Send + Sync>,
    /// Label of metrics.
    pub process: Arc<str>,
}

impl fmt::Debug for EngineSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EngineSettings")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}
