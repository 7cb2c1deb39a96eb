//! Flag of a drain.

use tokio::sync::watch;

/// Flag that is set while the gateway drains.
#[derive(Debug, Default)]
pub(crate) struct DrainFlag {
    draining: watch::Sender<bool>,
}

impl DrainFlag {
    /// Begins or ends the drain of all clients.
    pub(crate) fn set_draining(&self, draining: bool) {
        self.draining.send_replace(draining);
    }

    /// Whether the gateway is draining.
    pub(crate) fn is_draining(&self) -> bool {
        *self.draining.borrow()
    }

    /// Subscribes to [`Self::is_draining`].
    pub(crate) fn follow(&self) -> watch::Receiver<bool> {
        self.draining.subscribe()
    }

    /// Waits until the gateway is draining.
    pub(crate) async fn begun(&self) {
        // The sender belongs to `self`, so the wait can't fail.
        let _ = self
            .draining
            .subscribe()
            .wait_for(|draining| *draining)
            .await;
    }
}
