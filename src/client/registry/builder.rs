//! Settings and start of a registry.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::dial::{Access, Dialer};
use super::hub::Hub;
use super::state::{Identity, State};
use super::{Parts, Registry, upkeep};
use crate::apis::query;
use crate::{Error, clock, random};

/// Default lease. A busy process renews late.
const LEASE: Duration = Duration::from_secs(10);

/// Leases that a cluster gives.
const LEASE_MIN: Duration = Duration::from_secs(3);
const LEASE_MAX: Duration = Duration::from_secs(60);

/// Longest name of a process or an application, in bytes.
const NAME_BYTES_MAX: usize = 128;

/// Settings of a [`Registry`].
#[derive(Debug, Clone)]
#[must_use]
pub struct RegistryBuilder {
    access: Access,
    name: Option<String>,
    application: Option<String>,
    url: Option<String>,
    lease: Duration,
    reattach: Option<Duration>,
    closes_at_drain: bool,
    accepts_messages: bool,
}

impl RegistryBuilder {
    pub(super) fn new(addresses: &str) -> Self {
        Self {
            access: Access {
                addresses: addresses.to_owned(),
                ..Access::default()
            },
            name: None,
            application: None,
            url: None,
            lease: LEASE,
            reattach: None,
            closes_at_drain: true,
            accepts_messages: false,
        }
    }

    /// Sets the key, which needs the role `gateway`, and for pushes and calls also `push`. An empty
    /// key counts as none.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.access.key = key.into();
        self
    }

    /// Selects the app. A key of an app needs no selection.
    pub fn app(mut self, id: impl Into<String>) -> Self {
        self.access.app = Some(id.into());
        self
    }

    /// Trusts the authorities in this PEM text, besides those of the system.
    pub fn authorities(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.access.authorities.extend_from_slice(pem.as_ref());
        self.access.authorities.push(b'\n');
        self
    }

    /// Names the process; default `HOST-PID-RANDOM`. A name is taken until its session ends.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Names the program, by which operators group its processes. The default is the variable
    /// `OTEL_SERVICE_NAME`, or else the name of the executable.
    pub fn application(mut self, name: impl Into<String>) -> Self {
        self.application = Some(name.into());
        self
    }

    /// Sets the URL for clients. Other servers find it in the [`Owner`](super::Owner) of a place.
    pub fn url(mut self, url: impl Into<String>) -> Self {
        self.url = Some(url.into());
        self
    }

    /// Sets the time after which a frozen or cut-off process leaves the directory: 3 to 60 s;
    /// default 10 s.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Sets the time from a closed stream to the end of the session. By default it is 250 ms on a
    /// direct path, and the lease behind a proxy.
    pub fn reattach_within(mut self, within: Duration) -> Self {
        self.reattach = Some(within);
        self
    }

    /// Leaves a drain to your server, which finds it in [`Registry::health`]. By default a drain
    /// ends all registrations with the close code 1012, also new ones.
    pub fn manual_drain(mut self) -> Self {
        self.closes_at_drain = false;
        self
    }

    /// Takes pushes to the session of this process, which [`Registry::next_message`] returns.
    pub fn accept_messages(mut self) -> Self {
        self.accepts_messages = true;
        self
    }

    /// Starts the registry, without a wait for the cluster.
    ///
    /// # Errors
    /// If a setting can't be used.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start(self) -> Result<Registry, Error> {
        let client = self.access.client()?;
        let dialer = Dialer::new(&self.access, &self.description())?;
        let identity = self.identity()?;
        let name = identity.name.clone();
        let mut state = State::new(identity, self.closes_at_drain, clock::now());
        if self.accepts_messages {
            state.accept_messages();
        }

        let hub = Arc::new(Hub::new(state));
        let (is_running, running) = watch::channel(());
        let work = upkeep::run(Arc::clone(&hub), dialer, client.clone(), self.lease);
        let mut task = JoinSet::new();
        task.spawn(async move {
            work.await;
            drop(is_running);
        });

        Ok(Registry(Arc::new(Parts {
            hub,
            client,
            name,
            key_prefix: random::token(),
            keys: AtomicU64::new(0),
            running,
            _task: task,
        })))
    }

    fn identity(&self) -> Result<Identity, Error> {
        if !(LEASE_MIN..=LEASE_MAX).contains(&self.lease) {
            let why = format!("lease: from {LEASE_MIN:?} to {LEASE_MAX:?}");
            return Err(Error::argument(why));
        }

        let name = self.name.clone().unwrap_or_else(|| {
            let host = host_name();
            let host = &host[..host.floor_char_boundary(NAME_BYTES_MAX / 2)];
            format!("{host}-{}-{}", std::process::id(), &random::token()[..8])
        });
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            let why = format!("name: from 1 to {NAME_BYTES_MAX} bytes");
            return Err(Error::argument(why));
        }

        Ok(Identity {
            name,
            nonce: random::token(),
            url: self.url.clone(),
            lease: self.lease,
            reattach: self.reattach,
        })
    }

    /// Value of the header that describes the process to operators.
    fn description(&self) -> String {
        // A simulated run must not depend on its host and its process.
        #[cfg(feature = "simulation")]
        if crate::simulated::is_active() {
            return String::from("library=switchboard-rust");
        }

        let program = || {
            Some(
                std::env::current_exe()
                    .ok()?
                    .file_stem()?
                    .to_str()?
                    .to_owned(),
            )
        };
        let names = [
            self.application.clone(),
            std::env::var("OTEL_SERVICE_NAME").ok(),
            program(),
        ];
        let name = names.into_iter().flatten().find(|name| !name.is_empty());
        let name = name.unwrap_or_default();

        let fields = query(&[
            (
                "application",
                Some(&name[..name.floor_char_boundary(NAME_BYTES_MAX)]),
            ),
            ("host", Some(&host_name())),
            ("pid", Some(&std::process::id().to_string())),
            ("library", Some("switchboard-rust")),
            ("version", Some(env!("CARGO_PKG_VERSION"))),
        ]);
        fields.trim_start_matches('?').to_owned()
    }
}

#[cfg(unix)]
fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

#[cfg(not(unix))]
fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}
