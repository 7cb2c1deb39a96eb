//! Directory node in the process of a gateway, as that gateway reaches it.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use switchboard_peer::InnerWatch;
use switchboard_runtime::secrets::ClusterSecrets;
use switchboard_wire::peer::WatchFrom;

use crate::Backend;

/// Directory node in the same process as a gateway. The gateway reads its state, and holds no copy.
#[derive(Clone)]
pub struct OwnNode {
    /// The node behind its own API.
    pub backend: Arc<dyn Backend>,
    /// Latest revision of its state that may have removed or replaced a key or an app.
    pub access_revision: Arc<AtomicU64>,
    /// Secrets for the credentials in the URLs of its state.
    pub secrets: Option<Arc<ClusterSecrets>>,
    /// Opens a watch without a socket.
    pub watch: Arc<dyn Fn(WatchFrom) -> InnerWatch + Send + Sync>,
}

impl fmt::Debug for OwnNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OwnNode")
    }
}
