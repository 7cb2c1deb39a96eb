//! Claims of names, and the reasons why they fail.

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::http_api::Error;
use switchboard_wire::http::{ErrorCode, ErrorDetail, OwnerBody};

/// Rule for a name that somebody owns already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Policy {
    OldestWins,
    NewestWins,
    Shared { max: u32 },
}

/// Wish to own a name. A text alone is a claim with [`Claim::new`].
#[derive(Debug, Clone)]
pub struct Claim {
    pub(super) name: String,
    pub(super) policy: Policy,
    pub(super) device: Option<String>,
    pub(super) meta: Option<Box<RawValue>>,
}

impl Claim {
    /// Claim that leaves the name to its present owner, if there is one.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            policy: Policy::OldestWins,
            device: None,
            meta: None,
        }
    }

    /// Takes the name from its present owner. That one has to give it up first, or to lose its
    /// lease. Waiting for that needs a key with the role `read`.
    ///
    /// A claim that can't reach the cluster for 2 s gets only a free name, because the owner may
    /// have the newer claim. Otherwise it fails with [`Error::Unavailable`], and can be made again.
    #[must_use]
    pub fn newest_wins(mut self) -> Self {
        self.policy = Policy::NewestWins;
        self
    }

    /// Shares the name with up to `max` owners in the cluster. A push to the name reaches all of
    /// them, so such a name is a group.
    #[must_use]
    pub fn shared(mut self, max: u32) -> Self {
        self.policy = Policy::Shared { max };
        self
    }

    /// Sets a label by which connections can be listed, and messages limited.
    #[must_use]
    pub fn device(mut self, device: impl Into<String>) -> Self {
        self.device = Some(device.into());
        self
    }

    /// Publishes metadata with the name: a JSON object that everybody can read.
    ///
    /// # Errors
    /// If the value is no JSON object.
    pub fn meta(mut self, meta: &impl Serialize) -> Result<Self, Error> {
        self.meta = Some(object(meta)?);
        Ok(self)
    }
}

impl From<&str> for Claim {
    fn from(name: &str) -> Self {
        Self::new(name)
    }
}

impl From<String> for Claim {
    fn from(name: String) -> Self {
        Self::new(name)
    }
}

/// JSON object of a value.
pub(super) fn object(meta: &impl Serialize) -> Result<Box<RawValue>, Error> {
    let text = to_raw_value(meta)
        .ok()
        .filter(|text| text.get().starts_with('{'));
    text.ok_or_else(|| Error::argument("meta: not a JSON object"))
}

/// Reason why a name was not granted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClaimError {
    /// Another owner has the name.
    #[error("{} has the name", .owner.gateway)]
    Taken {
        /// The owner. If it is not `live`, the name is free soon.
        owner: Box<OwnerBody>,
        /// Revision of this answer.
        revision: u64,
    },
    /// The shared name has its maximum number of owners.
    #[error("the name has its maximum number of owners")]
    Full,
    /// Another claim has taken the place of this one, while it waited for the present owner.
    #[error("another claim came later, and wins")]
    Superseded,
    /// The name can't be claimed, for example because it is banned or too long.
    #[error("{message}")]
    Refused {
        /// Code for programs.
        code: ErrorCode,
        /// Reason.
        message: String,
    },
    /// The worker was stopped.
    #[error("the worker was stopped")]
    Stopped,
    /// The cluster did not answer, or refuses this worker. Nothing is known about the owner.
    #[error(transparent)]
    Failed(#[from] Error),
}

impl ClaimError {
    pub(super) fn new(claim: &Claim, detail: ErrorDetail, revision: u64) -> Self {
        match (detail.code, detail.owner) {
            (_, Some(owner)) if claim.policy == Policy::NewestWins => {
                let why = format!(
                    "the claim was late, and {} has the name; claim it again",
                    owner.gateway
                );
                Error::without_answer(why, false).into()
            }
            (_, Some(owner)) => Self::Taken { owner, revision },
            (ErrorCode::ConnectionLimit, _) => Self::Full,
            (code, None) => Self::Refused {
                code,
                message: detail.message,
            },
        }
    }
}
