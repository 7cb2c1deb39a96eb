//! Signatures by which an application admits a socket to a channel, or names its user.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::value::RawValue;
use switchboard_api::pusher::events::text_of;
use switchboard_api::pusher::names::ChannelKind;
use switchboard_api::pusher::signature::{check_secret, is_signed};
use switchboard_directory::limits::{TEXT_BYTES_MAX, is_user};
use switchboard_directory::scope::Membership;
use switchboard_directory::{App, Invalid};

use super::requests::{SignIn, Subscribe, parse};

/// User according to the application.
#[derive(Debug)]
pub(super) struct User {
    pub(super) id: String,
    /// JSON text for the other members of presence channels.
    info: String,
}

#[derive(Deserialize)]
struct ChannelData {
    user_id: Box<RawValue>,
    user_info: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
struct UserData {
    id: Box<RawValue>,
    user_info: Option<Box<RawValue>>,
    watchlist: Option<Vec<Box<RawValue>>>,
}

impl User {
    fn new(id: &RawValue, info: Option<&RawValue>) -> Result<Self, String> {
        let info = info.map_or("{}", RawValue::get);
        if info.len() > TEXT_BYTES_MAX {
            return Err(format!(
                "user_info has {} bytes; it may have {TEXT_BYTES_MAX}",
                info.len()
            ));
        }

        Ok(Self {
            id: user_id(id)?,
            info: info.to_owned(),
        })
    }
}

/// Reads a user id. `10` and `"10"` are one user.
fn user_id(json: &RawValue) -> Result<String, String> {
    let is_text_or_number = json
        .get()
        .starts_with(|first: char| matches!(first, '"' | '-' | '0'..='9'));
    let id = text_of(json.get()).into_owned();
    if !is_text_or_number || !is_user(&id) {
        return Err(format!("Invalid user id: {}, or a number", Invalid::User));
    }
    Ok(id)
}

/// Checks `key:signature`. The error shows the start of the signed text, which holds no secret.
fn check(app: &App, text: &str, auth: &str) -> Result<(), String> {
    check_secret(app)?;

    match auth.split_once(':').filter(|(key, _)| **key == *app.key) {
        Some((_, signature)) if is_signed(app, text, signature) => Ok(()),
        Some((_, got)) => Err(format!(
            "Invalid signature: Expected HMAC SHA256 hex digest of {text:.1000}, but got {got:.100}"
        )),
        None => Err(format!(
            "Invalid key in subscription auth data: '{auth:.200}'"
        )),
    }
}

/// Checks a sign-in. Returns the user and the watchlist.
pub(super) fn sign_in(
    app: &App,
    socket_id: &str,
    request: &SignIn,
) -> Result<(User, Vec<String>), String> {
    check(
        app,
        &format!("{socket_id}::user::{}", request.user_data),
        &request.auth,
    )?;

    let UserData {
        id,
        user_info,
        watchlist,
    } = parse("user_data", &request.user_data)?;
    let watchlist = watchlist
        .iter()
        .flatten()
        .map(|id| user_id(id))
        .collect::<Result<_, _>>()?;
    Ok((User::new(&id, user_info.as_deref())?, watchlist))
}

/// Checks a subscription. For a presence channel, returns the topic of the membership.
pub(super) fn subscription(
    app: &App,
    socket_id: &str,
    signed_in: Option<&User>,
    request: &Subscribe,
) -> Result<Option<Arc<str>>, String> {
    let channel = &*request.channel;
    let data = request
        .channel_data
        .as_deref()
        .filter(|data| !data.is_empty());

    let kind = match ChannelKind::of(channel)? {
        ChannelKind::Public => return Ok(None),
        ChannelKind::User(id) if signed_in.is_some_and(|user| user.id == id) => return Ok(None),
        ChannelKind::User(_) => {
            return Err(format!(
                "The connection is not signed in as the user of {channel}"
            ));
        }
        kind => kind,
    };

    let text = match data {
        Some(data) => format!("{socket_id}:{channel}:{data}"),
        None => format!("{socket_id}:{channel}"),
    };
    check(app, &text, request.auth.as_deref().unwrap_or_default())?;
    if kind != ChannelKind::Presence {
        return Ok(None);
    }

    let named = match data {
        Some(data) => {
            let data: ChannelData = parse("channel_data", data)?;
            Some(User::new(&data.user_id, data.user_info.as_deref())?)
        }
        None => None,
    };
    let user = named
        .as_ref()
        .or(signed_in)
        .ok_or("A presence channel needs channel_data, or a signed-in user")?;

    let membership = Membership {
        app: &app.id,
        channel,
        user: &user.id,
        info: &user.info,
    };
    Ok(Some(membership.topic()))
}
