//! Connection between the sockets of your own WebSocket server and the cluster.
//!
//! A process has one [`Registry`], and each socket one [`Registration`]. Any service then finds
//! your users, pushes to them and to their topics, and calls them. The registry only opens
//! connections, so it needs no port, and it knows no web framework.
//!
//! ```no_run
//! use switchboard_client::Registry;
//! use switchboard_client::registry::{Event, Push, To};
//! use tokio::sync::mpsc::{Receiver, Sender};
//!
//! async fn serve(
//!     registry: Registry,
//!     user: &str,
//!     (mut incoming, outgoing): (Receiver<String>, Sender<String>),
//! ) -> Result<(), Box<dyn std::error::Error>> {
//!     let registration = registry.register(user)?;
//!     registration.join("lobby").await?;
//!     loop {
//!         tokio::select! {
//!             event = registration.next() => match event? {
//!                 Event::Push(message) => {
//!                     outgoing.send(message.to_json()).await?;
//!                     message.written();
//!                 }
//!                 Event::Missed => outgoing.send(r#"{"event":"missed"}"#.to_owned()).await?,
//!                 _ => {}
//!             },
//!             text = incoming.recv() => {
//!                 let Some(text) = text else { return Ok(()) };
//!                 registration.may_serve().await?;
//!                 registry.push(To::Topic("lobby"), &Push::json(&text)?);
//!             }
//!         }
//!     }
//! }
//! ```
//!
//! A process can also own a name without a socket: see [`Registry::claim`].
//!
//! The registry logs faults as warnings of `tracing`, with the target `switchboard`.

mod builder;
mod dial;
mod failure;
mod hub;
mod message;
pub(crate) mod names;
mod options;
mod pump;
mod push;
mod registration;
mod seeker;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod upkeep;

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

pub use crate::Push;
pub use builder::RegistryBuilder;
pub use message::{IncomingCall, Message, Trace};
pub use options::{Options, RegisterError};
pub use push::{PendingPush, To};
pub use registration::{Closed, Event, Join, JoinError, Member, Registration};
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub use state::probe;
pub use status::{ConnectionState, Health, Status};
pub use switchboard_wire::session_stream::{Owner, Policy, Publisher};

use crate::{Client, Error};
use hub::Hub;
use state::{PROCESS, Queued};

/// Session of this process in the cluster. Clones are cheap and share the session.
///
/// The registry connects at once, and tries again without end. It lasts until [`Self::close`].
/// If all clones and registrations are dropped without that, the process counts as crashed.
#[derive(Debug, Clone)]
pub struct Registry(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    hub: Arc<Hub>,
    client: Client,
    name: String,
    /// Start of the idempotency keys of pushes, and the number of these keys.
    key_prefix: String,
    keys: AtomicU64,
    /// Channel that closes when the task of the registry has ended.
    running: watch::Receiver<()>,
    _task: JoinSet<()>,
}

impl Registry {
    /// Starts a registry for the APIs of some gateways, separated by commas. See [`Self::builder`]
    /// for keys and other settings.
    ///
    /// # Errors
    /// If an address can't be used.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn new(addresses: &str) -> Result<Self, Error> {
        Self::builder(addresses).start()
    }

    /// Begins a registry with more settings.
    pub fn builder(addresses: &str) -> RegistryBuilder {
        RegistryBuilder::new(addresses)
    }

    /// Registers a socket of a user, with the policy [`Policy::Multi`]. The method does not wait:
    /// [`Registration::may_serve`] and [`Registration::join`] do.
    ///
    /// # Errors
    /// If the user is empty or too long.
    pub fn register(&self, user: &str) -> Result<Registration, RegisterError> {
        self.register_with(user, Options::new())
    }

    /// Like [`Self::register`], with a device, a policy or other options.
    ///
    /// # Errors
    /// If the user or an option is invalid.
    pub fn register_with(
        &self,
        user: &str,
        options: Options,
    ) -> Result<Registration, RegisterError> {
        let (fields, usage) = options.checked(user)?;
        let serial = self.hub().update(|s| s.register(user, fields, usage));
        Ok(Registration::new(self.clone(), serial))
    }

    /// Starts a push. Pushes reach each receiver in the order of these calls, and once, also
    /// across a lost stream.
    ///
    /// The push goes on if the result is dropped, and the registry logs refusals and losses. The
    /// result waits for the sockets of the receivers. So the task of a socket must not await a push
    /// that may reach this socket.
    pub fn push(&self, to: To<'_>, push: &Push) -> PendingPush {
        let number = self.0.keys.fetch_add(1, Ordering::Relaxed);
        let push = push.encode(to, || format!("{}-{number}", self.0.key_prefix));

        let (caller, result) = oneshot::channel();
        match push {
            Ok(push) => self.hub().update(|state| state.push(push, caller)),
            Err(error) => drop(caller.send(Err(error))),
        }
        PendingPush::new(result)
    }

    /// Next message to the session of this process. `None` means that the registry is closed, or
    /// was started without [`RegistryBuilder::accept_messages`]. Safe to cancel.
    pub async fn next_message(&self) -> Option<Message> {
        let next = poll_fn(|cx| self.hub().update(|s| s.poll_event(PROCESS, cx.waker())));
        match next.await {
            Ok(Queued::Push { content, write, .. }) => {
                Some(Message::new(self.clone(), content, None, write))
            }
            _ => None,
        }
    }

    /// Name of this process. The directory shows it as the gateway of its sockets and names.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Client with the same addresses and key, for lookups and calls.
    pub fn client(&self) -> &Client {
        &self.0.client
    }

    /// State and counters at this moment.
    pub fn status(&self) -> Status {
        self.hub().update(|state| state.status())
    }

    /// Channel that announces the first session, outages, recoveries and drains.
    pub fn health(&self) -> watch::Receiver<Health> {
        self.hub().health()
    }

    /// Ends all registrations with the close code 1012, waits up to 2 s for open pushes, and ends
    /// the session, which frees exclusive places at once. Before that, the owners of
    /// [names](Self::claim) have half a lease to drop them.
    ///
    /// It then waits up to 1 s until the registrations are dropped, so that your tasks can write
    /// their close frames before the process exits.
    pub async fn close(&self) {
        self.hub().update(state::State::close);
        // The task sends nothing, so only its end stops this wait.
        let _ = self.0.running.clone().changed().await;
    }

    fn hub(&self) -> &Hub {
        &self.0.hub
    }
}
