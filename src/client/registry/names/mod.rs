//! Names that a process owns. A name is a registration without a socket, with two differences: the
//! name ends with its session, and its owner gets time to finish before the name is free.

mod claim;
mod message;
mod owned_name;

use std::future::poll_fn;
use std::time::Duration;

use switchboard_deadline::{Backoff, Deadline};

pub use claim::{Claim, ClaimError};
pub use message::Message;
pub use owned_name::{Loss, OwnedName};

use super::Registry;
use crate::random::jittered;
use crate::{ChangeKind, Error, WatchItem};

/// Pauses before a name is claimed again.
const CLAIM_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

impl Registry {
    /// Claims a name. At most one process in the cluster owns a name, unless the name is
    /// [`shared`](Claim::shared). Dropping the future withdraws the claim.
    ///
    /// # Errors
    /// [`ClaimError::Taken`] if another owner has the name. See [`ClaimError`] for the others.
    pub async fn claim(&self, claim: impl Into<Claim>) -> Result<OwnedName, ClaimError> {
        let claim = claim.into();
        let registration = self.register_with(claim.name(), claim.options())?;
        let serial = registration.serial();

        loop {
            let answer = poll_fn(|cx| self.hub().update(|s| s.poll_grant(serial, cx.waker())));
            match Deadline::after(self.client().within()).limit(answer).await {
                Ok(Ok(grant)) => return Ok(OwnedName::new(claim.name(), registration, grant)),
                Ok(Err(closed)) => return Err(ClaimError::of(&claim, closed)),
                // The former owner may need its whole lease.
                Err(_) if self.hub().update(|state| state.awaits_release(serial)) => {}
                Err(_) => {
                    let cause = self.status().error;
                    let why = cause.unwrap_or_else(|| "the directory does not answer".to_owned());
                    return Err(ClaimError::unavailable(why));
                }
            }
        }
    }

    /// Claims a name, and waits as long as another owner has it. Each waiting claim holds a
    /// [`Watch`](crate::Watch), which needs a key with the role `read`.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let registry = switchboard_client::Registry::new("http://10.0.0.1:8101")?;
    /// loop {
    ///     let mut cart = registry.claim_when_free("cart-7").await?;
    ///     let mut items: Vec<String> = Vec::new();
    ///     while let Some(message) = cart.next().await {
    ///         items.push(message.json()?);
    ///         message.reply(&items)?;
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`ClaimError`]. An outage of the cluster or a drain of this process is no error here.
    pub async fn claim_when_free(&self, claim: impl Into<Claim>) -> Result<OwnedName, ClaimError> {
        let claim = claim.into();
        let mut backoff = CLAIM_BACKOFF;
        loop {
            match self.claim(claim.clone()).await {
                Err(ClaimError::Taken { owner }) if owner.live => {
                    let departure = self.wait_for_departure(claim.name(), &owner.connection);
                    let departure = tokio::select! {
                        departure = departure => departure,
                        _ = self.hub().until(|signals| signals.is_closed) => Ok(()),
                    };
                    match departure {
                        Ok(()) => backoff.reset(),
                        Err(Error::Unavailable { .. }) => {}
                        Err(error) => return Err(error.into()),
                    }
                }
                Err(ClaimError::Taken { .. } | ClaimError::Failed(Error::Unavailable { .. })) => {}
                claimed => return claimed,
            }

            Deadline::after(jittered(backoff.next_pause()))
                .passed()
                .await;
        }
    }

    /// Names that this process owns, and those that it has claimed, in alphabetical order.
    pub fn names(&self) -> Vec<String> {
        let mut names = self.hub().update(|state| state.names());
        names.sort_unstable();
        names
    }

    /// Waits until a connection may have left a name.
    async fn wait_for_departure(&self, name: &str, connection: &str) -> Result<(), Error> {
        // The lookup gives the watch a revision at which the connection still had the name.
        let user = self.client().user(name).await?;
        let is_present = user.connections.iter().any(|open| open.id == connection);
        let Some(revision) = user.revision.filter(|_| is_present) else {
            return Ok(());
        };

        let watch = self.client().watch().user(name);
        let mut watch = watch.only([ChangeKind::ConnectionClosed]).after(revision);
        loop {
            match watch.next().await? {
                WatchItem::Change(change) if change.connection.as_deref() == Some(connection) => {
                    return Ok(());
                }
                WatchItem::Compacted { .. } => return Ok(()),
                _ => {}
            }
        }
    }
}
