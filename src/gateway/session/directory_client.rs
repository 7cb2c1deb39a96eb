//! Requests of a gateway to the directory: through the SDK, or to an in-memory directory in tests.

use std::future::Future;

use switchboard_peer::Directory;
use switchboard_wire::peer::{Answer, Failure};
use switchboard_wire::request::DirectoryRequest;

/// Client that sends requests to the directory. Implementors: the SDK, and an in-memory directory
/// that loses answers.
pub(crate) trait DirectoryClient: Clone + Send + Sync + 'static {
    /// Sends a request once. Requests leave in the order in which these calls are first polled.
    fn ask_once(
        &self,
        body: DirectoryRequest,
    ) -> impl Future<Output = Result<Answer, Failure>> + Send;
}

impl DirectoryClient for Directory {
    fn ask_once(
        &self,
        body: DirectoryRequest,
    ) -> impl Future<Output = Result<Answer, Failure>> + Send {
        Directory::ask_once(self, body)
    }
}
