//! Memory of a process about the state of its server, which lets a server detect lost messages.
//!
//! `era.lua` makes and judges the sightings. A process only keeps the latest one.

use std::time::Duration;

use bytes::Bytes;
use redis::{RedisResult, Value};
use switchboard_runtime::lock::Lock;
use tokio::time::Instant;

use super::errors::DEPOSED;
use super::script::{self, SessionCall};

/// Bytes of a sighting that name the server.
const SERVER: std::ops::Range<usize> = 0..16;

/// Bytes of a sighting with the number of the latest append. They sort like that number.
const NUMBER: std::ops::Range<usize> = 24..32;

/// Knowledge of a process about one server.
#[derive(Clone)]
pub(super) struct Observation {
    /// Empty before the first answer, and in a Cluster.
    pub(super) sighting: Bytes,
    /// Time until which the server may have taken messages, as far as this process knows.
    until: Instant,
    /// Whether the server has said that it takes no more messages.
    is_deposed: bool,
}

impl Observation {
    /// Knowledge of a process that has used no server yet.
    pub(super) fn none() -> Self {
        Self {
            sighting: Bytes::new(),
            until: Instant::now(),
            is_deposed: false,
        }
    }

    /// First call at the next server, which may be the same one.
    pub(super) fn join(&self) -> SessionCall {
        SessionCall::Join {
            absence: self.until.elapsed(),
            is_former_deposed: self.is_deposed,
        }
    }
}

/// Reader of all answers of one connection.
pub(super) struct Witness(Lock<Observation>);

impl Witness {
    pub(super) fn new() -> Self {
        Self(Lock::new(Observation::none()))
    }

    /// Sighting for the next call.
    pub(super) fn sighting(&self) -> Bytes {
        self.0.lock().sighting.clone()
    }

    /// Takes note of the answer of a script, and returns its result: nil if it has an unknown form.
    pub(super) fn observe(&self, answer: RedisResult<Value>) -> RedisResult<Value> {
        let mut known = self.0.lock();
        let code = answer.as_ref().err().and_then(|error| error.code());
        // An error without a code comes from the connection, not from the server.
        if answer.is_ok() || code.is_some() {
            known.until = Instant::now();
        }
        known.is_deposed |= code == Some(DEPOSED);

        let Some((sighting, result)) = script::parts(answer?) else {
            return Ok(Value::Nil);
        };

        // Callers take their answers in any order.
        if sighting.get(SERVER) != known.sighting.get(SERVER)
            || sighting.get(NUMBER) > known.sighting.get(NUMBER)
        {
            known.sighting = sighting;
            known.is_deposed = false;
        }
        Ok(result)
    }

    /// Observation at the end of the connection. A process that notices the end later than
    /// `silence` after the last answer has stood still, and says nothing about that time.
    pub(super) fn observation(&self, silence: Duration) -> Observation {
        let known = self.0.lock().clone();
        Observation {
            until: Instant::now().min(known.until + silence),
            ..known
        }
    }
}
