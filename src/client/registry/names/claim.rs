//! Claims of names, and the reasons why they fail.

use serde::Serialize;
use switchboard_wire::http::ErrorCode;

use crate::Error;
use crate::registry::options::meta_object;
use crate::registry::registration::CloseCause;
use crate::registry::{Closed, Options, Owner, Policy, RegisterError};

/// Rule for a name that somebody owns already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClaimPolicy {
    OldestWins,
    NewestWins,
    Shared { max: u32 },
}

/// Request to own a name. A text alone is a claim with [`Claim::new`].
#[derive(Debug, Clone)]
#[must_use]
pub struct Claim {
    name: String,
    policy: ClaimPolicy,
    options: Options,
}

impl Claim {
    /// Claim that leaves the name to its present owner, if there is one.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            policy: ClaimPolicy::OldestWins,
            options: Options::of_name(),
        }
    }

    /// Takes the name from its present owner. That one has to give it up first, or to lose its
    /// lease.
    ///
    /// A claim that can't reach the cluster for 2 s gets only a free name, because the owner may
    /// have the newer claim. Otherwise it fails with [`Error::Unavailable`], and can be made again.
    pub fn newest_wins(mut self) -> Self {
        self.policy = ClaimPolicy::NewestWins;
        self
    }

    /// Shares the name with up to `max` owners in the cluster. A push to the name reaches all of
    /// them, so such a name is a group.
    pub fn shared(mut self, max: u32) -> Self {
        self.policy = ClaimPolicy::Shared { max };
        self
    }

    /// Sets a label by which connections can be listed, and messages limited.
    pub fn device(mut self, device: impl Into<String>) -> Self {
        self.options = self.options.device(device);
        self
    }

    /// Publishes metadata with the name: a JSON object that everybody can read.
    ///
    /// # Errors
    /// If the value is no JSON object, or too large.
    pub fn meta(mut self, meta: &impl Serialize) -> Result<Self, Error> {
        let meta = meta_object(meta).map_err(|error| Error::argument(error.to_string()))?;
        self.options = self.options.meta(&meta);
        Ok(self)
    }

    /// Takes [calls](crate::Client::call) as messages, too. Otherwise they are refused.
    pub fn accept_calls(mut self) -> Self {
        self.options = self.options.accept_calls();
        self
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn options(&self) -> Options {
        let options = self.options.clone();
        match self.policy {
            ClaimPolicy::OldestWins => options.policy(Policy::OldestWins),
            ClaimPolicy::NewestWins => options.policy(Policy::NewestWins),
            ClaimPolicy::Shared { max } => options.max(max),
        }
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

/// Reason why a name was not granted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClaimError {
    /// Another owner has the name.
    #[error("{} has the name", .owner.gateway)]
    #[non_exhaustive]
    Taken {
        /// The owner. If it is not `live`, the name is free soon.
        owner: Box<Owner>,
    },
    /// The shared name has its maximum number of owners.
    #[error("the name has its maximum number of owners")]
    Full,
    /// Another claim has taken the place of this one, while it waited for the present owner.
    #[error("another claim came later, and wins")]
    Superseded,
    /// The name is banned or too long, or the cluster refuses the key of the registry.
    #[error("{message}")]
    Refused {
        /// Code for programs.
        code: ErrorCode,
        /// Reason.
        message: String,
    },
    /// The registry is closed.
    #[error("the registry is closed")]
    Stopped,
    /// The cluster did not answer, or this process is drained. Nothing is known about the owner.
    #[error(transparent)]
    Failed(#[from] Error),
}

impl ClaimError {
    /// Error of a claim whose registration has ended before its grant was returned.
    pub(super) fn of(claim: &Claim, closed: Closed) -> Self {
        let (message, is_temporary) = match closed.cause {
            CloseCause::Refusal {
                message,
                is_temporary,
            } => (message, is_temporary),
            CloseCause::Release => return Self::Superseded,
            CloseCause::Stop => return Self::Stopped,
            CloseCause::Drain => return Self::unavailable("this process is drained"),
            CloseCause::SessionEnd => return Self::unavailable("the session has ended"),
        };

        match (closed.owner, error_code(&closed.reason)) {
            (Some(owner), _) if claim.policy == ClaimPolicy::NewestWins => {
                Self::unavailable(format!(
                    "the claim was late, and {} has the name; claim it again",
                    owner.gateway
                ))
            }
            (Some(owner), _) => Self::Taken { owner },
            (None, ErrorCode::ConnectionLimit) => Self::Full,
            (None, _) if is_temporary => Self::unavailable(message),
            (None, code) => Self::Refused { code, message },
        }
    }

    pub(super) fn unavailable(why: impl Into<String>) -> Self {
        Error::without_answer(why.into(), false).into()
    }
}

impl From<RegisterError> for ClaimError {
    fn from(error: RegisterError) -> Self {
        Self::Refused {
            code: ErrorCode::BadRequest,
            message: error.to_string(),
        }
    }
}

/// Code of a failure on the session stream. As in answers over HTTP, a code that this library does
/// not know counts as a bad request.
pub(super) fn error_code(code: &str) -> ErrorCode {
    serde_json::from_value(code.into()).unwrap_or(ErrorCode::BadRequest)
}
