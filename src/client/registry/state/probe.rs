//! Inside of a registry, for the checks of the failure tests and the simulation.

use std::time::Duration;

use tokio::sync::mpsc;

use super::{State, StreamId};
use crate::{Registry, clock};

/// Most observations that wait for their reader.
const OBSERVATIONS_MAX: usize = 1024;

/// Step in the exchange between a registry and a carrier.
#[derive(Debug)]
pub enum Step {
    /// The registry has sent an `attach`.
    Attach,
    /// The carrier has answered an `attach`, with this status and body.
    Attached(u16, String),
    /// The carrier has answered a `sync`, likewise.
    Synced(u16, String),
    /// The stream has closed with this code.
    Closed(u16),
}

/// Step, and the state of the registry before it.
#[derive(Debug)]
pub struct Observation {
    /// The step.
    pub step: Step,
    /// Name of the carrier.
    pub carrier: String,
    /// Id of the latest session.
    pub session: Option<String>,
    /// Whether the stream has carried the session, and no other one was asked to since.
    pub is_latest: bool,
    /// Whether the lease holds.
    pub has_lease: bool,
}

/// Socket to which the registry would pass a push now.
#[derive(Debug)]
pub struct ServedSocket {
    /// Id of its connection.
    pub connection: String,
    /// Its user.
    pub user: String,
    /// Its device.
    pub device: String,
    /// Revision of its grant.
    pub granted: u64,
}

#[derive(Debug, Default)]
pub(super) struct Observer {
    observations: Option<mpsc::Sender<Observation>>,
    /// Stream of the latest `attach`.
    latest: Option<StreamId>,
}

impl State {
    pub(super) fn observe(&mut self, stream: StreamId, step: impl FnOnce() -> Step) {
        let Some(observations) = &self.observer.observations else {
            return;
        };
        let step = step();
        if matches!(step, Step::Attach) {
            self.observer.latest = Some(stream);
        }

        let carrier = self.link.hello(stream).map(|hello| hello.gateway.clone());
        // A reader that lags loses observations, which hides a finding and makes none up.
        let _ = observations.try_send(Observation {
            step,
            carrier: carrier.unwrap_or_default(),
            session: self.session.id.clone(),
            is_latest: self.latest_stream() == Some(stream),
            has_lease: self.session.has_lease(self.now),
        });
    }

    fn latest_stream(&self) -> Option<StreamId> {
        let latest = self.observer.latest;
        self.link.current.filter(|_| self.link.current == latest)
    }
}

/// View into a registry.
#[derive(Debug, Clone)]
pub struct Probe(Registry);

impl Probe {
    /// Observes a new registry, whose serials then begin after `used_serials`.
    pub fn new(registry: &Registry, used_serials: u64) -> (Self, mpsc::Receiver<Observation>) {
        let (sender, observations) = mpsc::channel(OBSERVATIONS_MAX);
        registry.hub().update(|state| {
            state.latest_serial = used_serials;
            state.observer.observations = Some(sender);
        });
        (Self(registry.clone()), observations)
    }

    /// Id of the latest session.
    pub fn session(&self) -> Option<String> {
        self.read(|state| state.session.id.clone())
    }

    /// Revision of the latest response.
    pub fn revision(&self) -> u64 {
        self.read(|state| state.session.revision)
    }

    /// Name of the carrier, unless the registry has asked another one to attach since.
    pub fn carrier(&self) -> Option<String> {
        self.read(|state| Some(state.link.hello(state.latest_stream()?)?.gateway.clone()))
    }

    /// Whether the directory has confirmed this topic for the current session.
    pub fn has_topic(&self, name: &str) -> bool {
        self.read(|state| state.session.topics.is_joined(name))
    }

    /// Time for which the registry may still serve exclusive sockets.
    pub fn lease_left(&self) -> Duration {
        let until = self.read(|state| state.session.serve_until());
        until.unwrap_or_default().saturating_sub(clock::now())
    }

    /// Sockets with a grant that the registry serves now.
    pub fn served(&self) -> Vec<ServedSocket> {
        let now = clock::now();
        self.read(|State { session, .. }| {
            let describe = |serial| {
                let socket = session.socket(serial)?;
                Some(ServedSocket {
                    connection: session.connection(serial)?,
                    user: socket.user.to_string(),
                    device: socket.fields.device.as_deref().unwrap_or_default().into(),
                    granted: socket.since?,
                })
            };
            let serials = session.serials().into_iter();
            let served = serials.filter(|serial| session.serves(*serial, now));
            served.filter_map(describe).collect()
        })
    }

    /// Closes the streams before the current one, as a failure might.
    pub fn close_former_streams(&self) {
        self.0.hub().update(|state| {
            if let Some(current) = state.link.current {
                state.close_streams_before(current);
            }
        });
    }

    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.0.hub().read(read)
    }
}
