//! Admission of goim's clients: what the authorization service grants, or without one what the
//! client claims.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value};
use switchboard_directory::limits::{is_name, is_optional_name};
use switchboard_directory::{Handover, Per, Policy};
use switchboard_runtime::{clock, random};
use switchboard_wire::goim::{CLIENTS_TOPIC, user_of_key, user_of_mid};

use super::Goim;
use super::accepts::{Accepts, TooManyOperations};
use super::identity::{Identity, IdentityError};
use crate::admission::handshake::ip_of;
use crate::connection::client_kind::ClientKind;
use crate::connection::handle::{ClientInfo, Handle};
use crate::connection::heartbeat::Liveness;
use crate::driver::Driver;
use crate::tokens::Grant;
use crate::upstream::{
    AdmissionError, ClientClaims, Decision, InvalidResponse, RequestAttributes, granted,
};

/// Name of the protocol in requests to the authorization service.
const PROTOCOL: &str = "goim";

/// Policy of keys: the newest connection has the key at once, also if the former one is at a
/// gateway that does not respond.
pub(super) const KEY_POLICY: Policy = Policy::NewestWins {
    per: Per::User,
    handover: Handover::Immediate,
};

/// Time in which a client whose silence is over can still be heard. Its heartbeat may be in the
/// socket already, because this process was stalled.
const HEARTBEAT_GRACE: Duration = Duration::from_secs(1);

/// Client that may connect.
pub(super) struct AdmittedClient {
    pub(super) handle: Handle,
    /// Name of the key, if the client has a user as well.
    pub(super) key: Option<ClientInfo>,
    pub(super) room: Option<Arc<str>>,
    /// All first topics, with the room.
    pub(super) topics: Vec<Arc<str>>,
    pub(super) accepts: Accepts,
}

/// Permissions that the authorization service grants.
#[derive(Debug)]
struct GoimGrant {
    identity: Identity,
    /// User and permissions in our own terms.
    grant: Grant,
    is_anonymous: bool,
    silence_max: Option<Duration>,
}

/// Part of a [`GoimGrant`] that a client can't claim by itself.
struct ServiceGrant {
    grant: Grant,
    /// Whether the user of the grant is only a placeholder.
    is_anonymous: bool,
}

/// Reason for which a client may not connect. Only the log has its message.
#[derive(Debug, thiserror::Error)]
pub(super) enum GoimRefusal {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Denied(#[from] AdmissionError),
    #[error("clients of goim exist only in the default app")]
    OtherApp,
    #[error("a key is at most 246 bytes of text without control characters")]
    InvalidKey,
    #[error("a room is at most 128 bytes of text without control characters")]
    InvalidRoom,
    #[error(transparent)]
    Accepts(#[from] TooManyOperations),
}

/// Decides on a client by its authentication message.
pub(super) async fn admit(
    goim: &Goim,
    body: &[u8],
    attributes: &RequestAttributes,
    remote: Option<&Arc<str>>,
) -> Result<AdmittedClient, GoimRefusal> {
    let Goim {
        driver,
        authenticator,
        settings,
        ..
    } = goim;
    let Some(service) = &authenticator.auth_service else {
        let identity = Identity::read(body)?;
        return admitted(driver, identity, None, remote, settings.silence_max());
    };

    let claimed = ClientClaims {
        foreign: Some((PROTOCOL, body)),
        ..ClientClaims::default()
    };
    let granted = service
        .ask_for(&claimed, attributes, read_grant)
        .await
        .inspect_err(|denied| driver.metrics().not_admitted(denied.reason, ip_of(remote)))?;
    let GoimGrant {
        identity,
        grant,
        is_anonymous,
        silence_max,
    } = granted;

    let app = authenticator.find_app(grant.app.as_deref()).await?;
    if app.is_some() {
        return Err(GoimRefusal::OtherApp);
    }

    let silence_max = silence_max.unwrap_or(settings.silence_max());
    let service_grant = ServiceGrant {
        grant,
        is_anonymous,
    };
    admitted(driver, identity, Some(service_grant), remote, silence_max)
}

/// Reads the answer of the authorization service: the fields of goim, and any claims of a token.
fn read_grant(mut claims: Map<String, Value>) -> Decision<GoimGrant> {
    let mut take = |names: &[&str]| {
        names
            .iter()
            .filter_map(|name| claims.remove(*name))
            .find(|value| !value.is_null())
    };
    let invalid = |name, expected| InvalidResponse::Field { name, expected };
    let text = |value: Option<Value>, name| match value {
        None => Ok(String::new()),
        Some(Value::String(text)) => Ok(text),
        Some(_) => Err(invalid(name, "a string")),
    };

    let mid = match take(&["mid"]) {
        None => 0,
        Some(Value::String(mid)) => mid.parse().map_err(|_| invalid("mid", "an integer"))?,
        Some(mid) => mid.as_i64().ok_or(invalid("mid", "an integer"))?,
    };
    let key = text(take(&["key"]), "key")?;
    let room = text(take(&["room", "room_id"]), "room")?;
    let accepts = take(&["accepts"]).map_or(Ok(Vec::new()), serde_json::from_value);
    let accepts = accepts.map_err(|_| invalid("accepts", "a list of operations"))?;
    let silence_max = match take(&["heartbeat"]) {
        None => None,
        Some(seconds) => Some(
            read_seconds(&seconds).ok_or(invalid("heartbeat", "a positive number of seconds"))?,
        ),
    };

    let is_anonymous = mid == 0 && !claims.contains_key("user") && !claims.contains_key("sub");
    if let Some(user) = user_of_mid(mid) {
        claims.insert(String::from("user"), user.into());
    } else if is_anonymous {
        // Replaced by the name of the key.
        claims.insert(String::from("user"), PROTOCOL.into());
    }

    // goim lets every client change its room, so only an explicit claim restricts that.
    claims.entry("subscribe").or_insert_with(|| "*".into());

    let identity = Identity {
        mid,
        key,
        room,
        accepts,
    };
    Ok(granted(claims)?.map(|grant| GoimGrant {
        identity,
        grant,
        is_anonymous,
        silence_max,
    }))
}

fn read_seconds(seconds: &Value) -> Option<Duration> {
    Duration::try_from_secs_f64(seconds.as_f64()?)
        .ok()
        .filter(|time| !time.is_zero())
}

/// Creates the registrations of a client that may connect.
fn admitted(
    driver: &Driver,
    identity: Identity,
    service_grant: Option<ServiceGrant>,
    remote: Option<&Arc<str>>,
    silence_max: Duration,
) -> Result<AdmittedClient, GoimRefusal> {
    let Identity {
        mid,
        key,
        room,
        accepts: wanted,
    } = identity;
    let user = match &service_grant {
        Some(service) if service.is_anonymous => None,
        Some(service) => Some(service.grant.user.to_string()),
        None => user_of_mid(mid),
    };
    let key_user = match key.as_str() {
        "" => None,
        key => Some(user_of_key(key).ok_or(GoimRefusal::InvalidKey)?),
    };

    if !room.is_empty() && !is_name(&room) {
        return Err(GoimRefusal::InvalidRoom);
    }
    let mut accepts = Accepts::default();
    accepts.add(&wanted)?;

    let connected_at_ms = clock::wall_ms();
    let who = |user: String, device: &str, meta| ClientInfo {
        user: user.into(),
        device: device.into(),
        remote: remote.cloned(),
        meta,
        connected_at_ms,
    };
    let grant = service_grant.map(|service| service.grant);
    let meta = grant.as_ref().and_then(|grant| grant.meta.clone());

    // goim has no limit for the connections of a user, so only an explicit policy sets one.
    let is_limited = grant.as_ref().is_some_and(|grant| grant.policy.is_some())
        || driver.peers.settings.policy.claim().is_some();
    let new = |who| {
        let liveness = Liveness::expected(silence_max, HEARTBEAT_GRACE);
        let handle = driver
            .handle_of(who, grant.as_ref())
            .with_protocol(ClientKind::Goim, liveness);
        if is_limited {
            handle
        } else {
            handle.with_policy(Policy::multi(u32::MAX))
        }
    };

    let (handle, key) = match (user, key_user) {
        // Lookups of the user show the key as the device.
        (Some(user), key_user) => {
            let device = if is_optional_name(&key) { &*key } else { "" };
            let alias = key_user.map(|key| who(key, "", None));
            (new(who(user, device, meta)), alias)
        }
        (None, Some(key)) => (new(who(key, "", meta)).with_policy(KEY_POLICY), None),
        (None, None) => {
            // The directory lists every connection under a user, so this one gets a random key.
            let unnamed = user_of_key(&uuid()).expect("a UUID is a short text");
            (
                new(who(unnamed, "", meta)).with_policy(Policy::multi(1)),
                None,
            )
        }
    };

    let room = Some(Arc::<str>::from(room)).filter(|room| !room.is_empty());
    let mut topics: Vec<Arc<str>> = room.iter().cloned().collect();
    topics.push(CLIENTS_TOPIC.into());
    if let Some(grant) = &grant {
        topics.extend(grant.rights.topics.iter().cloned());
    }
    topics.sort_unstable();
    topics.dedup();

    Ok(AdmittedClient {
        handle,
        key,
        room,
        topics,
        accepts,
    })
}

/// Random UUID, version 4.
fn uuid() -> String {
    let high = random::number();
    let low = random::number();

    let first = high >> 32;
    let second = (high >> 16) & 0xffff;
    let third = high & 0x0fff;
    let fourth = ((low >> 48) & 0x3fff) | 0x8000;
    let fifth = low & 0xffff_ffff_ffff;
    format!("{first:08x}-{second:04x}-4{third:03x}-{fourth:04x}-{fifth:012x}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(answer: Value) -> Result<GoimGrant, InvalidResponse> {
        let Value::Object(claims) = answer else {
            panic!("{answer}")
        };
        read_grant(claims).map(|granted| granted.unwrap())
    }

    #[test]
    fn a_service_answers_in_the_terms_of_goim_or_of_tokens() {
        let granted = read(json!({
            "mid": 123, "key": "device-1", "room": "live://1000", "accepts": [1000], "heartbeat": 1.5, "topics": ["news"],
        }));
        let granted = granted.unwrap();
        assert_eq!((&*granted.grant.user, granted.is_anonymous), ("123", false));
        assert_eq!(
            (
                granted.identity.key.as_str(),
                granted.identity.room.as_str()
            ),
            ("device-1", "live://1000")
        );
        assert_eq!(granted.silence_max, Some(Duration::from_millis(1500)));
        assert!(
            granted.grant.rights.may_subscribe("live://7"),
            "goim restricts no room"
        );
        for (answer, user, is_anonymous) in [
            (json!({ "mid": "7", "room_id": "a" }), "7", false),
            (json!({ "sub": "alice" }), "alice", false),
            (
                json!({ "mid": null, "user": "bob", "subscribe": ["b*"] }),
                "bob",
                false,
            ),
            (json!({ "mid": 0 }), "goim", true),
            (json!({}), "goim", true),
        ] {
            let granted = read(answer).unwrap();
            assert_eq!(
                (&*granted.grant.user, granted.is_anonymous),
                (user, is_anonymous)
            );
            assert_eq!(granted.grant.rights.may_subscribe("a"), user != "bob");
        }
        for (answer, field, kind) in [
            (json!({ "mid": 1.5 }), "mid", "an integer"),
            (json!({ "key": 1 }), "key", "a string"),
            (
                json!({ "accepts": ["x"] }),
                "accepts",
                "a list of operations",
            ),
            (
                json!({ "heartbeat": 0 }),
                "heartbeat",
                "a positive number of seconds",
            ),
        ] {
            let refused = read(answer).unwrap_err();
            let InvalidResponse::Field { name, expected } = refused else {
                panic!("{refused}")
            };
            assert_eq!((name, expected), (field, kind));
        }
    }

    #[test]
    fn a_uuid_has_its_version_and_variant() {
        let uuid = uuid();
        let parts: Vec<&str> = uuid.split('-').collect();
        assert_eq!(
            parts.iter().map(|part| part.len()).collect::<Vec<_>>(),
            [8, 4, 4, 4, 12]
        );
        assert!(
            parts[2].starts_with('4') && "89ab".contains(&parts[3][..1]),
            "{uuid}"
        );
    }
}
