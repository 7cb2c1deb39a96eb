//! Options of a registration, and their checks. The cluster refuses a whole request for one
//! malformed operation, which would hold up all other users.

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use switchboard_wire::session_stream::{Per, Policy, SocketFields};

/// Maximum size of a user, a device or an address, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// Maximum size of metadata, in bytes.
const META_BYTES_MAX: usize = 4096;

/// Options of a registration.
///
/// ```
/// use switchboard_client::registry::{Options, Policy};
///
/// let options = Options::new().device("phone").policy(Policy::NewestWins).per_device();
/// ```
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Options {
    fields: SocketFields,
    usage: Usage,
    is_meta_invalid: bool,
}

/// Options of a registration that only its process knows.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) takes_calls: bool,
    /// Whether the registration is an owned name, which has no client.
    pub(super) is_name: bool,
}

/// Value of a registration that the cluster would refuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// The user is empty or too long.
    #[error("a user has 1 to {NAME_BYTES_MAX} bytes")]
    User,
    /// The device is too long.
    #[error("a device has at most {NAME_BYTES_MAX} bytes")]
    Device,
    /// The address is too long.
    #[error("an address has at most {NAME_BYTES_MAX} bytes")]
    Remote,
    /// The metadata is no object, or too large.
    #[error("metadata is a JSON object of at most {META_BYTES_MAX} bytes")]
    Meta,
    /// The limit of connections is zero.
    #[error("the limit of connections is at least 1")]
    Max,
}

impl Options {
    /// Options of a socket with the policy [`Policy::Multi`], which takes no calls.
    pub fn new() -> Self {
        Self::default()
    }

    pub(super) fn of_name() -> Self {
        let mut options = Self::new();
        options.usage.is_name = true;
        options
    }

    /// Names the device of the client.
    pub fn device(mut self, device: impl Into<String>) -> Self {
        self.fields.device = Some(device.into().into());
        self
    }

    /// Sets the address of the client, which lookups show.
    pub fn remote(mut self, address: impl std::fmt::Display) -> Self {
        self.fields.remote = Some(address.to_string().into());
        self
    }

    /// Sets the metadata that lookups show: a JSON object.
    pub fn meta(mut self, meta: &impl Serialize) -> Self {
        self.fields.meta = meta_object(meta).ok();
        self.is_meta_invalid = self.fields.meta.is_none();
        self
    }

    /// Sets the rule for several connections of the user.
    pub fn policy(mut self, policy: Policy) -> Self {
        self.fields.policy = policy;
        self
    }

    /// Applies the policy to each device of the user.
    pub fn per_device(mut self) -> Self {
        self.fields.per = Per::Device;
        self
    }

    /// Limits the connections of the user in the whole cluster, with [`Policy::Multi`]; default 16.
    pub fn max(mut self, connections: u32) -> Self {
        self.fields.max = Some(connections);
        self
    }

    /// Takes calls, as [`Event::Call`](super::Event::Call). Otherwise they are refused.
    pub fn accept_calls(mut self) -> Self {
        self.usage.takes_calls = true;
        self
    }

    /// Fields for the directory, and the other options.
    pub(super) fn checked(self, user: &str) -> Result<(SocketFields, Usage), RegisterError> {
        let is_long = |name: Option<&str>| name.is_some_and(|name| name.len() > NAME_BYTES_MAX);
        let faults = [
            (user.is_empty() || is_long(Some(user)), RegisterError::User),
            (
                is_long(self.fields.device.as_deref()),
                RegisterError::Device,
            ),
            (
                is_long(self.fields.remote.as_deref()),
                RegisterError::Remote,
            ),
            (self.is_meta_invalid, RegisterError::Meta),
            (self.fields.max == Some(0), RegisterError::Max),
        ];

        match faults.into_iter().find(|(is_faulty, _)| *is_faulty) {
            Some((_, error)) => Err(error),
            None => Ok((self.fields, self.usage)),
        }
    }
}

/// JSON of metadata that the cluster accepts.
pub(super) fn meta_object(meta: &impl Serialize) -> Result<Box<RawValue>, RegisterError> {
    let json = to_raw_value(meta).ok();
    json.filter(|json| json.get().starts_with('{') && json.get().len() <= META_BYTES_MAX)
        .ok_or(RegisterError::Meta)
}
