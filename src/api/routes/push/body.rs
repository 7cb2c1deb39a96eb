//! Bodies of pushes, and their conversion into requests for the router. Texts and payloads stay in
//! the bytes of the request.

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ring::digest::{SHA256, digest};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::value::RawValue;
use smallvec::SmallVec;
use switchboard_directory::scope;
use switchboard_push::{PushRequest, Storage, Target};
use switchboard_runtime::{clock, random};
use switchboard_wire::delivery::KEYED_PREFIX;
use switchboard_wire::delivery::{Message, MessageId, Payload};
use switchboard_wire::http::present;
use switchboard_wire::peer::Ack;

use crate::extract::request;
use crate::extract::tenant::Tenant;
use crate::{ApiLimits, Error};

/// Maximum length of an `Idempotency-Key`, in bytes.
pub(crate) const KEY_BYTES_MAX: usize = 128;

/// Text of a body, borrowed unless it has escapes.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub(crate) struct Text<'a>(#[serde(borrow)] pub(crate) Cow<'a, str>);

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// Defines a body with its own fields, and the fields of every message. A flattened field could
/// not contain a raw value.
macro_rules! body {
    ($(#[$about:meta])* $name:ident { $($own:tt)* } $(then { $($more:tt)* })?) => {
        $(#[$about])*
        #[derive(Debug, Default, Deserialize, JsonSchema)]
        pub(crate) struct $name<'a> {
            $($own)*
            /// Payload: any JSON. Either this field or `data_b64` is set.
            #[serde(default, borrow, deserialize_with = "present")]
            pub(crate) data: Option<&'a RawValue>,
            /// Payload: binary data in base64.
            #[serde(borrow)]
            pub(crate) data_b64: Option<Text<'a>>,
            /// Name of the message for the receiving program.
            #[serde(borrow)]
            pub(crate) event: Option<Text<'a>>,
            /// Condition for the answer.
            #[serde(default)]
            pub(crate) ack: Ack,
            /// Maximum wait for `ack`, in ms.
            pub(crate) timeout_ms: Option<u64>,
            /// Only these devices of the user, at least one; default: all.
            #[serde(default, deserialize_with = "present")]
            #[schemars(with = "Vec<String>", skip_serializing_if = "Option::is_none")]
            pub(crate) devices: Option<Vec<String>>,
            /// Excluded connections.
            #[serde(default)]
            pub(crate) except: Vec<String>,
            /// Maximum wait for detached clients, in ms. 0 means none. So does a missing value, if
            /// the push goes to a user or a connection and the operator has set no default.
            pub(crate) ttl_ms: Option<u64>,
            /// Whether the message is stored. Without a value it is if it goes to a topic with a
            /// rule.
            pub(crate) store: Option<bool>,
            $($($more)*)?
        }

        impl<'a> $name<'a> {
            /// Fields of the message, without a rate.
            #[allow(dead_code, reason = "a `PushBody` needs no conversion")]
            pub(crate) fn into_body(self) -> PushBody<'a> {
                let Self { data, data_b64, event, ack, timeout_ms, devices, except, ttl_ms, store, .. } = self;
                PushBody { data, data_b64, event, ack, timeout_ms, devices, except, ttl_ms, store, rate_per_s: 0, binary: None }
            }
        }
    };
}

body! {
    /// Body of a push.
    PushBody {} then {
        /// Connections per second of a broadcast with `ack` `none`; 0: as fast as possible.
        #[serde(default)]
        pub(crate) rate_per_s: u64,
        /// Payload of a binary frame on a session stream. It takes the place of `data_b64`.
        #[serde(skip)]
        pub(crate) binary: Option<&'a [u8]>,
    }
}

body! {
    /// Push of a batch, with exactly one receiver.
    PushItem {
        /// User to push to.
        #[serde(borrow)]
        pub(super) user: Option<Text<'a>>,
        /// Connection to push to.
        #[serde(borrow)]
        pub(super) connection: Option<Text<'a>>,
        /// Topic to push to.
        #[serde(borrow)]
        pub(super) topic: Option<Text<'a>>,
        /// Topics whose processes on session streams get the push, in place of their clients.
        pub(super) sessions_of: Option<Vec<String>>,
        /// With `sessions_of`: further topic during and just after an outage.
        #[serde(borrow)]
        pub(super) fallback: Option<Text<'a>>,
    } then {
        /// Connections per second of a broadcast with `ack` `none`; 0: as fast as possible.
        #[serde(default)]
        pub(super) rate_per_s: u64,
        /// Only in `independent`: the `Idempotency-Key` of this push.
        #[serde(borrow)]
        pub(super) idempotency_key: Option<Text<'a>>,
    }
}

body! {
    /// Body of `POST /v1/users:push`: one message for many users.
    UsersPushBody {
        /// Users to push to.
        pub(super) users: Vec<String>,
    }
}

body! {
    /// Body of `POST /v1/topics:push`: one message for the subscribers of several topics.
    TopicsPushBody {
        /// Topics to push to. A subscriber of several gets the message once, under the first.
        pub(super) topics: Vec<String>,
    }
}

body! {
    /// Push on a session stream, with exactly one receiver.
    StreamPush {
        /// User to push to.
        #[serde(borrow)]
        pub(crate) user: Option<Text<'a>>,
        /// Connection to push to.
        #[serde(borrow)]
        pub(crate) connection: Option<Text<'a>>,
        /// Topic to push to.
        #[serde(borrow)]
        pub(crate) topic: Option<Text<'a>>,
        /// Topics to push to.
        pub(crate) topics: Option<Vec<String>>,
        /// Session to push to.
        #[serde(borrow)]
        pub(crate) session: Option<Text<'a>>,
        /// Topics whose processes on session streams get the push, in place of their clients.
        pub(crate) sessions_of: Option<Vec<String>>,
        /// With `sessions_of`: further topic during and just after an outage.
        #[serde(borrow)]
        pub(crate) fallback: Option<Text<'a>>,
        /// With `sessions_of`: whether `data` has one element for each name.
        #[serde(default)]
        pub(crate) split: bool,
        /// Whether the push goes to every connection.
        #[serde(default)]
        pub(crate) all: bool,
    } then {
        /// Connections per second of a broadcast with `ack` `none`; 0: as fast as possible.
        #[serde(default)]
        pub(crate) rate_per_s: u64,
        /// The `Idempotency-Key` of this push.
        #[serde(borrow)]
        pub(crate) idempotency_key: Option<Text<'a>>,
    }
}

/// Body of `POST /v1/push:batch`, with exactly one of its fields.
#[derive(Debug, Deserialize, JsonSchema)]
pub(super) struct PushBatch<'a> {
    /// Pushes, in order.
    #[serde(borrow)]
    pub(super) items: Option<Vec<PushItem<'a>>>,
    /// Pushes, in order, that each count as a request of its own: with its own idempotency key, and
    /// its own `status` in the answer.
    #[serde(borrow)]
    pub(super) independent: Option<Vec<PushItem<'a>>>,
}

impl StreamPush<'_> {
    /// Elements of the payload of a split push, which was parsed from `source`. Other pushes have
    /// none.
    pub(crate) fn elements(&self, source: &Bytes) -> Result<Vec<Bytes>, Error> {
        if !self.split {
            return Ok(Vec::new());
        }

        // A repeated push can find other topics, and a process that checks it would refuse it.
        let names = match &self.sessions_of {
            Some(names) if self.ack == Ack::None => names,
            _ => {
                let why = "split: only with `sessions_of`, and ack `none`";
                return Err(Error::bad_request(why));
            }
        };

        let parse = |data| serde_json::from_str::<Vec<&RawValue>>(RawValue::get(data));
        match self.data.map(parse) {
            Some(Ok(list)) if list.len() == names.len() => Ok(list
                .iter()
                .map(|element| source.slice_ref(element.get().as_bytes()))
                .collect()),
            _ => Err(Error::bad_request(
                "data: a split push has a list with one element for each of `sessions_of`",
            )),
        }
    }
}

impl PushBody<'_> {
    /// Checks the size of a payload that is part of a larger body.
    pub(crate) fn check_size(&self, limits: &ApiLimits) -> Result<(), Error> {
        let encoded = match self.binary {
            Some(binary) => Payload::base64_bytes(binary),
            None => self.data_b64.as_deref().map_or(0, str::len),
        };
        let bytes = self.data.map_or(0, |data| data.get().len()) + encoded;
        if bytes <= limits.push_bytes_max {
            return Ok(());
        }

        let field = if self.data.is_some() {
            "data"
        } else {
            "data_b64"
        };
        let why = format!(
            "{field}: {bytes} bytes; at most {} a message",
            limits.push_bytes_max
        );
        Err(Error::too_large(why).with_limit("push_bytes_max"))
    }

    /// Converts the body, which was parsed from `source`.
    pub(crate) fn request(
        self,
        source: &Bytes,
        PushAddress { target, id }: PushAddress,
        tenant: &Tenant,
        limits: &ApiLimits,
    ) -> Result<PushRequest, Error> {
        let Self {
            ack,
            rate_per_s,
            store,
            ..
        } = self;

        let takes_rate = matches!(target, Target::Topic(_) | Target::All) && ack == Ack::None;
        if rate_per_s != 0 && !takes_rate {
            let why = "rate_per_s: only with ack `none`, and only of a push to a topic or to all";
            return Err(Error::bad_request(why));
        }
        let rate_per_s = u32::try_from(rate_per_s)
            .map_err(|_| request::not_within("rate_per_s", rate_per_s, 0, u32::MAX))?;

        let timeout_max = limits.timeout_max.as_millis();
        let timeout_ms = self
            .timeout_ms
            .map_or(limits.push_timeout.as_millis(), u128::from);
        if timeout_ms == 0 || timeout_ms > timeout_max {
            return Err(request::not_within(
                "timeout_ms",
                timeout_ms,
                1,
                timeout_max,
            ));
        }

        let event = self
            .event
            .map(|event| request::optional_name("event", &event))
            .transpose()?;
        // No caller learns who has missed a broadcast, so detached clients receive it later. A push
        // to one user reports the failure, so that the caller can reach the user in another way.
        let ttl_ms = self
            .ttl_ms
            .or_else(|| limits.push_ttl.of(tenant.app()).map(clock::millis));
        let keep_ms = ttl_ms.unwrap_or(if target.is_broadcast() { u64::MAX } else { 0 });

        let (target, topic) = with_topic(target, tenant);
        if store == Some(true) && !matches!(target, Target::User(_) | Target::Topic(_)) {
            return Err(Error::bad_request(
                "store: only a push to a user or to a topic can be stored",
            ));
        }
        let is_for_processes = matches!(target, Target::Session(_) | Target::Processes(_));
        if is_for_processes && ack == Ack::Client {
            return Err(Error::bad_request(
                "ack: a push to a session reaches no client; use `written` or `none`",
            ));
        }
        if is_for_processes && (self.devices.is_some() || !self.except.is_empty()) {
            return Err(Error::bad_request(
                "devices, except: a push to a session reaches no client, so they select nothing",
            ));
        }

        let data = match self.binary {
            Some(_) if self.data.is_some() => return Err(two_payloads()),
            // A part of the frame would keep the whole read buffer of the socket.
            Some(binary) => Payload::Binary(Bytes::copy_from_slice(binary)),
            // A broadcast can outlast its request, at a limited rate or in a cache.
            None if target.is_broadcast() => payload(source, self.data, self.data_b64)?.copied(),
            None => payload(source, self.data, self.data_b64)?,
        };
        let message = Message {
            id: id.text,
            is_keyed: id.is_keyed,
            topic,
            event,
            data,
            ack,
            timeout_ms: u32::try_from(timeout_ms).expect("checked against the longest timeout"),
            keep_ms: u32::try_from(keep_ms).unwrap_or(u32::MAX),
            ..Message::default()
        };

        let key_memory_s = limits.key_memory.as_secs().try_into().unwrap_or(u32::MAX);
        Ok(PushRequest {
            devices: shared(request::devices(self.devices.as_deref())?),
            except: shared(request::connections("except", &self.except)?),
            rate_per_s,
            may_wait: ttl_ms.is_some_and(|ttl_ms| ttl_ms > 0),
            storage: Storage {
                is_requested: store,
                key_memory_s,
                sender: 0,
            },
            ..PushRequest::new(target, message)
        })
    }
}

/// List that the pushes to many users share. An empty one needs no allocation.
fn shared<T>(list: Vec<T>) -> Arc<[T]> {
    if list.is_empty() {
        Arc::default()
    } else {
        list.into()
    }
}

/// Target for the router, and the topic of its message. The topic without a name stands for an app.
fn with_topic(target: Target, tenant: &Tenant) -> (Target, Option<Arc<str>>) {
    match &target {
        Target::Topic(topic) if scope::bare(topic).is_empty() => {
            (Target::All, Some(Arc::clone(topic)))
        }
        Target::Topic(topic) => (target.clone(), Some(Arc::clone(topic))),
        Target::Session(_) => (target, tenant.app().map(|app| scope::scoped(app, ""))),
        _ => (target, None),
    }
}

fn payload(
    source: &Bytes,
    data: Option<&RawValue>,
    data_b64: Option<Text<'_>>,
) -> Result<Payload, Error> {
    match (data, data_b64) {
        (Some(json), None) => Ok(Payload::Json(source.slice_ref(json.get().as_bytes()))),
        (None, Some(text)) if STANDARD.decode(&*text).is_ok() => {
            Ok(Payload::Base64(text.0.into_owned().into()))
        }
        (None, Some(_)) => Err(Error::bad_request(
            "data_b64: not base64 of the standard alphabet with padding",
        )),
        (Some(_), Some(_)) => Err(two_payloads()),
        (None, None) => Err(Error::bad_request("data: missing; send it, or data_b64")),
    }
}

fn two_payloads() -> Error {
    Error::bad_request("data, data_b64: only one of them is allowed")
}

/// Receiver of a push, and the id of its message, which may depend on that receiver.
pub(crate) struct PushAddress {
    pub(crate) target: Target,
    pub(crate) id: PushId,
}

/// Id of a message: a new one, or one derived from an idempotency key and the target. The receiving
/// gateway recognises repeated messages by it.
#[derive(Debug, Clone)]
pub(crate) struct PushId {
    pub(super) text: MessageId,
    is_keyed: bool,
}

impl PushId {
    /// Creates the id for the `Idempotency-Key` of a request.
    pub(crate) fn of(headers: &HeaderMap, target: &[&str]) -> Result<Self, Error> {
        Self::new(key_of(headers), target)
    }

    /// Creates an id. A part of the target must be a stored name, so that apps share no ids.
    pub(crate) fn new(key: Option<&[u8]>, target: &[&str]) -> Result<Self, Error> {
        let Some(key) = key else {
            return Ok(Self {
                text: random::nonce_after("m-"),
                is_keyed: false,
            });
        };
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            let why = format!(
                "Idempotency-Key: {} bytes; 1 to {KEY_BYTES_MAX} are allowed",
                key.len()
            );
            return Err(Error::bad_request(why));
        }

        // Without SHA instructions in the processor, ring is faster than sha2.
        let mut input = SmallVec::<[u8; 256]>::new();
        for part in target.iter().map(|part| part.as_bytes()).chain([key]) {
            input.extend_from_slice(&(part.len() as u64).to_be_bytes());
            input.extend_from_slice(part);
        }
        let hash = digest(&SHA256, &input);

        let mut text = [0; KEYED_PREFIX.len() + 32];
        let (prefix, digits) = text.split_at_mut(KEYED_PREFIX.len());
        prefix.copy_from_slice(KEYED_PREFIX.as_bytes());
        hex::encode_to_slice(&hash.as_ref()[..16], digits).expect("a byte has two digits");
        Ok(Self {
            text: str::from_utf8(&text).expect("digits follow a text").into(),
            is_keyed: true,
        })
    }
}

/// `Idempotency-Key` of a request.
pub(super) fn key_of(headers: &HeaderMap) -> Option<&[u8]> {
    headers
        .get(const { HeaderName::from_static("idempotency-key") })
        .map(|key| key.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A repetition may go through a process of another release.
    #[test]
    fn the_id_for_a_key_never_changes() {
        let id = PushId::new(Some(b"order-17"), &["user", "ann"]).unwrap();

        assert_eq!(&*id.text, "m-k-d4a63704d4d645138dfebd99252012f3");
    }
}
