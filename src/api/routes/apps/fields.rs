//! Fields of an app in requests and answers: checks, limits and generated values.

use std::ops::RangeInclusive;
use std::sync::Arc;

use switchboard_directory::limits::{
    APP_ID_BYTES_MAX, APP_SECRET_BYTES_MAX, APP_WEBHOOKS_MAX, DEFAULT_APP, NAME_BYTES_MAX,
    PRESENCE_GRACE_MS_MAX, is_app_id, is_app_key,
};
use switchboard_directory::{App, AppSettings, AppWebhook, Secret};
use switchboard_runtime::net::http::without_password;
use switchboard_runtime::secrets::is_sealed;
use switchboard_runtime::{clock, random};
use switchboard_wire::http::{AppBody, AppDetails, AppWebhookBody, RotateBody};

use crate::Error;
use crate::extract::request::{self, not_within};
use crate::routes::webhooks;

/// Range of `event_bytes_max`. The outbox of a client has to hold several events.
pub(crate) const EVENT_BYTES: RangeInclusive<u32> = 1..=256 << 10;

/// Range of `batch_events_max`. A process checks a whole batch in memory.
pub(crate) const BATCH_EVENTS: RangeInclusive<u32> = 1..=1000;

/// Range of `presence_members_max`. A newcomer gets all members in one frame.
pub(crate) const PRESENCE_MEMBERS: RangeInclusive<u32> = 1..=10_000;

/// Range of `presence_grace_ms`.
pub(crate) const PRESENCE_GRACE_MS: RangeInclusive<u32> = 0..=PRESENCE_GRACE_MS_MAX;

/// Default validity of the previous secret after a rotation: the time to deploy the new one.
const ROTATION_GRACE_MS: u64 = 3_600_000;

/// Maximum validity of the previous secret, 30 days.
pub(crate) const ROTATION_GRACE_MS_MAX: u64 = 30 * 24 * 3_600_000;

/// New app with the fields of a request.
pub(super) fn created(body: &AppBody, now_ms: u64) -> Result<App, Error> {
    // Pusher's Python library takes only digits, and nine of them fit into 32 bits.
    let random_id = || (100_000_000 + random::below(900_000_000)).to_string();
    let id = body.id.as_ref().map_or_else(random_id, ToString::to_string);
    if id == DEFAULT_APP {
        return Err(Error::bad_request(format!(
            "id: {id:?} names the default app; choose another one"
        )));
    }
    if !is_app_id(&id) {
        return Err(invalid_name("id", &id, APP_ID_BYTES_MAX));
    }

    let secret = secret_or_random(body.secret.as_deref())?;
    with_fields(App::new(&id, "", secret.reveal(), now_ms), body)
}

/// Existing app with the fields of a request.
pub(super) fn updated(app: App, body: &AppBody) -> Result<App, Error> {
    if body.id.as_ref().is_some_and(|id| id.to_string() != *app.id) {
        return Err(Error::bad_request(
            "id: the id of an app never changes; create another app",
        ));
    }
    if body.secret.is_some() {
        return Err(Error::bad_request(format!(
            "secret: change it with POST /v1/apps/{}/rotate",
            app.id
        )));
    }

    with_fields(app, body)
}

/// App with a new secret. A request with the current secret can only shorten the validity of the
/// previous one, so callers may repeat it.
pub(super) fn rotated(app: App, body: &RotateBody, now_ms: u64) -> Result<App, Error> {
    let grace_ms = body.grace_ms.unwrap_or(ROTATION_GRACE_MS);
    if grace_ms > ROTATION_GRACE_MS_MAX {
        return Err(not_within("grace_ms", grace_ms, 0, ROTATION_GRACE_MS_MAX));
    }

    let secret = secret_or_random(body.secret.as_deref())?;
    let end_ms = now_ms + grace_ms;
    let previous = if secret == app.secret {
        app.previous_secret
            .map(|(previous, until_ms)| (previous, until_ms.min(end_ms)))
    } else {
        Some((app.secret, end_ms))
    };
    let previous_secret =
        previous.filter(|(previous, until_ms)| *until_ms > now_ms && !is_sealed(previous.reveal()));

    Ok(App {
        secret,
        previous_secret,
        ..app
    })
}

fn with_fields(mut app: App, body: &AppBody) -> Result<App, Error> {
    app.key = pusher_key(&app, body)?.into();

    if let Some(webhooks) = &body.webhooks {
        if webhooks.len() > APP_WEBHOOKS_MAX {
            return Err(Error::bad_request(format!(
                "webhooks: {} entries; at most {APP_WEBHOOKS_MAX}",
                webhooks.len()
            )));
        }
        let checked = webhooks
            .iter()
            .enumerate()
            .map(|(index, body)| webhook(index, body, &app.webhooks));
        app.webhooks = checked.collect::<Result<_, _>>()?;
    }

    app.settings = settings(app.settings, body)?;
    Ok(app)
}

/// Stored key of an app after a request.
fn pusher_key(app: &App, body: &AppBody) -> Result<String, Error> {
    let has_webhooks = body.webhooks.as_ref().is_some_and(|all| !all.is_empty());
    let wants_features =
        has_webhooks || [body.client_events, body.subscription_count].contains(&Some(true));

    match (body.pusher, &body.key) {
        (Some(false), Some(_)) => Err(Error::bad_request(
            "key: only an app with `pusher` has one; leave one of them out",
        )),
        (Some(false), None) => Ok(String::new()),
        (_, Some(key)) if !is_app_key(key) => Err(invalid_name("key", key, NAME_BYTES_MAX)),
        (_, Some(key)) => Ok(key.clone()),
        (asked, None) if app.pusher_key().is_none() && (asked.is_some() || wants_features) => {
            Ok(hex::encode(&random::secret()[..10]))
        }
        (_, None) => Ok(app.key.to_string()),
    }
}

fn invalid_name(field: &str, text: &str, bytes_max: usize) -> Error {
    let found = if text.len() > bytes_max {
        format!("{} bytes", text.len())
    } else {
        format!("{text:?}")
    };
    let rule =
        format!("1 to {bytes_max} ASCII letters, digits, `_`, `-` and `.`, without a leading dot");
    Error::bad_request(format!("{field}: {found}; expected {rule}"))
}

fn secret_or_random(text: Option<&str>) -> Result<Secret, Error> {
    text.map_or_else(
        || Ok(Secret::new(hex::encode(random::secret()))),
        |text| secret("secret", text),
    )
}

/// Checks a secret. The error does not contain it.
pub(super) fn secret(field: &str, text: &str) -> Result<Secret, Error> {
    let why = if !(1..=APP_SECRET_BYTES_MAX).contains(&text.len()) {
        format!("{} bytes; expected 1 to {APP_SECRET_BYTES_MAX}", text.len())
    } else if text.contains(char::is_control) {
        String::from("it has a line break or another control character")
    } else if is_sealed(text) {
        String::from("it begins like an encrypted one; choose another one")
    } else {
        return Ok(Secret::new(text));
    };
    Err(Error::bad_request(format!("{field}: {why}")))
}

fn settings(old: AppSettings, body: &AppBody) -> Result<AppSettings, Error> {
    for (field, value, range) in [
        ("event_bytes_max", body.event_bytes_max, EVENT_BYTES),
        ("batch_events_max", body.batch_events_max, BATCH_EVENTS),
        (
            "presence_members_max",
            body.presence_members_max,
            PRESENCE_MEMBERS,
        ),
        (
            "presence_grace_ms",
            body.presence_grace_ms,
            PRESENCE_GRACE_MS,
        ),
    ] {
        if let Some(value) = value.filter(|value| !range.contains(value)) {
            return Err(not_within(field, value, range.start(), range.end()));
        }
    }

    Ok(AppSettings {
        enabled: body.enabled.unwrap_or(old.enabled),
        client_events: body.client_events.unwrap_or(old.client_events),
        subscription_count: body.subscription_count.unwrap_or(old.subscription_count),
        clients_without_token: body
            .clients_without_token
            .unwrap_or(old.clients_without_token),
        connections_max: body.connections_max.unwrap_or(old.connections_max),
        events_per_second: body.events_per_second.unwrap_or(old.events_per_second),
        client_events_per_second: body
            .client_events_per_second
            .unwrap_or(old.client_events_per_second),
        event_bytes_max: body.event_bytes_max.unwrap_or(old.event_bytes_max),
        batch_events_max: body.batch_events_max.unwrap_or(old.batch_events_max),
        presence_members_max: body
            .presence_members_max
            .unwrap_or(old.presence_members_max),
        presence_grace_ms: body.presence_grace_ms.unwrap_or(old.presence_grace_ms),
    })
}

/// Checks a webhook. A URL that is copied from an answer keeps the password that the answer hides.
fn webhook(
    index: usize,
    body: &AppWebhookBody,
    current: &[AppWebhook],
) -> Result<AppWebhook, Error> {
    webhooks::check_url(&format!("webhooks[{index}].url"), &body.url)?;
    let channel_prefix = request::optional_name(
        format!("webhooks[{index}].channel_prefix"),
        &body.channel_prefix,
    )?;

    let copied = current
        .iter()
        .find(|webhook| without_password(&webhook.url) == body.url);
    let url = copied.map_or_else(
        || body.url.as_str().into(),
        |webhook| Arc::clone(&webhook.url),
    );

    let mut events = body.events.clone();
    events.sort_unstable();
    events.dedup();

    Ok(AppWebhook {
        url,
        events,
        channel_prefix,
        batch: body.batch,
    })
}

/// App without its secrets.
pub(super) fn details(app: &App) -> AppDetails {
    let public = |webhook: &AppWebhook| AppWebhook {
        url: without_password(&webhook.url).into(),
        ..webhook.clone()
    };
    let previous_end = app.previous_secret.as_ref().map(|(_, until_ms)| *until_ms);

    AppDetails {
        id: app.id.to_string(),
        key: app.pusher_key().map(str::to_owned),
        secret: None,
        previous_secret_expires: previous_end
            .filter(|end| *end > clock::wall_ms())
            .map(clock::rfc3339),
        settings: app.settings,
        webhooks: app.webhooks.iter().map(public).collect(),
        fixed: app.is_fixed,
        created: clock::rfc3339(app.created_ms),
        revision: app.version,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_repeated_rotation_keeps_the_previous_secret_and_can_end_it() {
        let body = |grace_ms| RotateBody {
            secret: Some("new".into()),
            grace_ms: Some(grace_ms),
        };
        let once = rotated(App::new("1", "key", "old", 0), &body(100), 1000).unwrap();
        assert_eq!(once.previous_secret, Some((Secret::new("old"), 1100)));
        assert_eq!(rotated(once.clone(), &body(100), 1050).unwrap(), once);
        assert_eq!(rotated(once, &body(0), 1050).unwrap().previous_secret, None);
    }

    #[test]
    fn a_webhook_copied_from_an_answer_keeps_its_password() {
        let body = json!({"webhooks": [{"url": "http://ann:hidden@localhost/"}]});
        let app = created(&from_value(body).unwrap(), 0).unwrap();
        let copy = json!({"webhooks": details(&app).webhooks});
        assert!(!copy.to_string().contains("hidden"), "{copy}");
        assert_eq!(
            updated(app.clone(), &from_value(copy).unwrap()).unwrap(),
            app
        );
    }
}
