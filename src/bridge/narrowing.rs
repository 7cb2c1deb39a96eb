//! Parts of a message that keep it from some clients. A bridge that can't obey such a part refuses
//! the message.

use switchboard_api::pusher::names::connection_of;
use switchboard_api::spelling;
use switchboard_directory::ConnectionId;

use crate::message::{Message, NameError, Selector};
use crate::receiver::Receiver;

/// Fields with which a request to the API narrows a push.
const FIELDS: [&str; 4] = ["users", "connections", "devices", "except"];

/// Length of the id of a socket in Socket.IO.
const SOCKET_IO_ID_LENGTH: usize = 20;

/// Reason why a push would reach clients that its message leaves out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NarrowingError {
    #[error(transparent)]
    Name(#[from] NameError),
    #[error("\"{name:.64}\" in {selector} is no connection, so it can't be left out")]
    NoConnection { name: String, selector: Selector },
    #[error(
        "the field `{0:.64}` narrows its receivers, and no flag of the bridge reads that field"
    )]
    Unread(String),
}

/// Ids of the connections that the message leaves out.
pub(crate) fn excepted(
    selector: &Selector,
    message: &Message,
) -> Result<Vec<String>, NarrowingError> {
    let mut ids = Vec::new();
    for name in selector.names(message)? {
        let connection = name.parse::<ConnectionId>().map(Some);
        match connection.or_else(|_| connection_of(&name)) {
            Ok(Some(id)) => ids.push(id.to_string()),
            // These sockets are at a server of Pusher or Socket.IO.
            Ok(None) => {}
            Err(_) if is_socket_io_id(&name) => {}
            Err(_) => {
                let selector = selector.clone();
                return Err(NarrowingError::NoConnection { name, selector });
            }
        }
    }
    Ok(ids)
}

fn is_socket_io_id(name: &str) -> bool {
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    name.len() == SOCKET_IO_ID_LENGTH && name.bytes().all(is_base64)
}

/// Checks the fields around the payload at the path `data`. Publishers add their own, such as times
/// and ids, so only those of [`FIELDS`] count, and lists whose name is a near miss.
pub(crate) fn check_envelope(
    message: &Message,
    data: &str,
    selectors: &[&Selector],
    receiver: &Receiver,
) -> Result<(), NarrowingError> {
    let outer_paths = data.match_indices('.').map(|(end, _)| Some(&data[..end]));
    for outer in [None].into_iter().chain(outer_paths) {
        for (name, value) in message.fields_in(outer) {
            let Some(meant) = spelling::nearest(&name, &FIELDS) else {
                continue;
            };
            let narrows = value.is_list() || (name == meant && !value.is_null());
            // A publisher that writes one message for each user may list them all in each.
            let is_obeyed = meant == "users" && matches!(receiver, Receiver::User(_));

            let path = outer.map_or(name.clone(), |outer| format!("{outer}.{name}"));
            let is_read = selectors.iter().any(|selector| selector.reads(&path));
            if narrows && !is_obeyed && !is_read {
                return Err(NarrowingError::Unread(path));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::message::tests::message;
    use crate::message::{Content, Message};
    use crate::rules::{Format, Rules};

    /// Rules that push a message without a user to the topic `user:7`.
    fn rules(users: &[&str], data: Option<&str>) -> Rules {
        Rules {
            users: users.iter().map(|text| text.parse().unwrap()).collect(),
            topics: vec!["channel".parse().unwrap()],
            data: data.map(|text| text.parse().unwrap()),
            ..Rules::default()
        }
    }

    /// First receiver, or the reason of the refusal.
    fn verdict(rules: &Rules, content: Content) -> String {
        let message = Message {
            key: Some(b"ann".to_vec()),
            content,
            ..message("")
        };
        match rules.pushes(&message) {
            Ok(pushes) => pushes[0].receiver.to_string(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_message_whose_user_is_lost_goes_to_no_topic() {
        for (users, payload, start) in [
            (&["field:to"][..], &b"{}"[..], "topic"),
            (&["field:to"], b"plain text", "topic"),
            (
                &["field:to"],
                br#"{"to":[null,""]}"#,
                "field:to is an empty list",
            ),
            (
                &["field:to"],
                b"{\"to\":\"\xe9\"}",
                "field:to can't be read",
            ),
            (
                &["field:a.to"],
                br#"{"a":"{\"to\":"}"#,
                "field:a.to can't be read",
            ),
            (&["key:integer"], b"{}", "key:integer can't be read"),
            (&["field:to", "key"], br#"{"to":""}"#, "user"),
            (
                &["field:to", "key"],
                br#"{"to":[]}"#,
                "field:to is an empty list",
            ),
        ] {
            let verdict = verdict(&rules(users, None), Content::Payload(payload.into()));
            assert!(verdict.starts_with(start), "{users:?}: {verdict}");
        }
    }

    #[test]
    fn only_fields_around_the_payload_can_narrow_a_push() {
        for (data, json, start) in [
            (
                Some("field:json.data"),
                r#"{"Devices":["tv"]}"#,
                "the field `json.Devices`",
            ),
            (
                Some("field:json.data"),
                r#"{"except":"c-1-1"}"#,
                "the field `json.except`",
            ),
            (
                Some("field:json.data"),
                r#"{"user":["ann"]}"#,
                "the field `json.user`",
            ),
            (
                Some("field:json.data"),
                r#"{"data":1,"#,
                "field:json.data can't be read",
            ),
            (
                Some("field:json.data"),
                r#"{"user":"author","devices":null}"#,
                "topic",
            ),
            (Some("field:json.users"), r#"{"users":["ann"]}"#, "topic"),
            (Some("field:json"), r#"{"users":["ann"]}"#, "topic"),
            (None, r#"{"users":["ann"]}"#, "topic"),
        ] {
            let entry = Content::Fields(vec![(String::from("json"), json.into())]);
            let verdict = verdict(&rules(&[], data), entry);
            assert!(verdict.starts_with(start), "{json}: {verdict}");
        }
    }

    #[test]
    fn a_packet_of_socket_io_may_except_a_socket_but_no_room() {
        let rules = Rules {
            format: Format::SocketIo,
            except: Some("field:except".parse().unwrap()),
            ..rules(&["field:rooms"], Some("field:data"))
        };
        let packet = |except: &[u8]| {
            let start = b"\x93\xa1e\x81\xa4data\x91\xa4chat\x82\xa5rooms\x90\xa6except";
            Content::Payload([start, except].concat())
        };

        for except in [&b"\x90"[..], b"\x91\xb4ojIckSD2jqNzOqIrAG_L"] {
            assert_eq!(verdict(&rules, packet(except)), r#"topic "user:7""#);
        }
        let refusal = verdict(&rules, packet(b"\x91\xa6banned"));
        assert!(
            refusal.starts_with(r#""banned" in field:except"#),
            "{refusal}"
        );
    }
}
