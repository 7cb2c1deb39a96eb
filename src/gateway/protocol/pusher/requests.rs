//! Frames of clients. Their `data` is an object, or a string that contains one.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use switchboard_api::pusher::events::text_of;
use switchboard_api::pusher::names::check_event;

/// Frame of a client.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Request {
    Ping,
    Pong,
    Subscribe(Subscribe),
    Unsubscribe(String),
    SignIn(SignIn),
    Event(ClientEvent),
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Subscribe {
    pub(super) channel: String,
    pub(super) auth: Option<String>,
    pub(super) channel_data: Option<String>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(super) struct SignIn {
    pub(super) auth: String,
    pub(super) user_data: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClientEvent {
    pub(super) name: String,
    pub(super) channel: String,
    pub(super) data: String,
}

#[derive(Deserialize)]
struct Envelope<'a> {
    event: String,
    channel: Option<String>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
}

impl Request {
    /// Reads a frame. The error is a sentence for the client.
    pub(super) fn read(text: &str) -> Result<Self, String> {
        let Envelope {
            event,
            channel,
            data,
        } = from_json(text).map_err(|error| format!("The frame can't be read: {error}"))?;
        let data = text_of(data.map_or("{}", RawValue::get));

        Ok(match event.as_str() {
            "pusher:ping" => Self::Ping,
            "pusher:pong" => Self::Pong,
            "pusher:subscribe" => Self::Subscribe(parse(&event, &data)?),
            "pusher:unsubscribe" => Self::Unsubscribe(parse::<Subscribe>(&event, &data)?.channel),
            "pusher:signin" => Self::SignIn(parse(&event, &data)?),
            name if name.starts_with("client-") => {
                check_event(name)?;
                let channel = channel.ok_or("A client event needs a channel")?;
                Self::Event(ClientEvent {
                    name: event,
                    channel,
                    data: data.into_owned(),
                })
            }
            _ => {
                return Err(String::from(
                    "Unsupported event; the names of client events begin with client-",
                ));
            }
        })
    }
}

/// Reads JSON text from a client. The error names `subject`.
pub(super) fn parse<T: DeserializeOwned>(subject: &str, text: &str) -> Result<T, String> {
    from_json(text).map_err(|error| format!("Invalid {subject}: {error}"))
}

/// Reads an object. The error of serde for a text in its place would quote all of it.
fn from_json<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, String> {
    if json.trim_ascii_start().starts_with('"') {
        return Err(String::from("it is a string, not an object"));
    }
    serde_json::from_str(json).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(7), ..ProptestConfig::default() })]

        #[test]
        fn data_reads_alike_as_an_object_and_as_a_string(
            event in "pusher:(subscribe|unsubscribe|signin|ping)|client-\\PC{0,9}",
            text: String,
            cut in 0..40_usize,
        ) {
            let data = json!({ "channel": text, "auth": text, "user_data": text });
            let frame = |data| json!({ "event": event, "channel": text, "data": data }).to_string();
            let as_string = frame(json!(data.to_string()));
            let as_object = frame(data);
            prop_assert_eq!(Request::read(&as_object).unwrap(), Request::read(&as_string).unwrap());
            prop_assert!(Request::read(&as_object[..as_object.floor_char_boundary(cut)]).is_err());
        }
    }
}
