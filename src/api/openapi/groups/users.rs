//! Users and bans.

use switchboard_wire::http::{
    BanAnswer, BanBody, BanList, DisconnectAnswer, DisconnectBody, HistoryBody, LogoutAnswer, LogoutBody,
    SubscribeAnswer, SubscribeBody, UserBody, UsersBody, UsersQuery,
};

use crate::openapi::failure::{NOT_FOUND, TIMEOUT};
use crate::openapi::operation::{Answer, Body, Operation};
use crate::openapi::parameter::{OF_BANS, OF_READS, PAGE};

const TOPICS: Body = Body::of::<SubscribeBody>(r#"{"topics":["room:7"]}"#);

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        parameters: &[OF_READS],
        answers: &[Answer::json::<UserBody>(200, "State of the user, also of one who never connected.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/users/{user}", "getUser", "Look up a user")
    },
    Operation {
        parameters: &[OF_READS],
        answers: &[Answer::empty(200, "The user is online."), Answer::empty(404, "The user is offline.")],
        failures: &[TIMEOUT],
        ..Operation::new("HEAD", "/v1/users/{user}", "isUserOnline", "Check whether a user is online")
    },
    Operation {
        parameters: &[OF_READS],
        body: Some(Body::of::<UsersQuery>(r#"{"users":["alice","bob"]}"#)),
        answers: &[Answer::json::<UsersBody>(200, "State of each user.")],
        failures: &[TIMEOUT],
        ..Operation::new("POST", "/v1/users:lookup", "getUsers", "Look up several users")
    },
    Operation {
        parameters: &[OF_READS],
        answers: &[Answer::json::<HistoryBody>(200, "Retained events of the user, the oldest first.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/users/{user}/history", "getUserHistory", "List the latest events of a user")
    },
    Operation {
        parameters: &[OF_READS],
        body: Some(TOPICS),
        answers: &[Answer::json::<SubscribeAnswer>(200, "Number of changed connections.")],
        failures: &[TIMEOUT],
        ..Operation::new("POST", "/v1/users/{user}/subscribe", "subscribeUser", "Subscribe a user to topics")
    },
    Operation {
        parameters: &[OF_READS],
        body: Some(TOPICS),
        answers: &[Answer::json::<SubscribeAnswer>(200, "Number of changed connections.")],
        failures: &[TIMEOUT],
        ..Operation::new("POST", "/v1/users/{user}/unsubscribe", "unsubscribeUser", "End subscriptions of a user")
    },
    Operation {
        body: Some(Body::of::<DisconnectBody>(r#"{"code":4003,"reason":"signed out"}"#).optional()),
        answers: &[Answer::json::<DisconnectAnswer>(200, "Number of connections that are closed.")],
        failures: &[TIMEOUT],
        ..Operation::new("POST", "/v1/users/{user}/disconnect", "disconnectUser", "Disconnect a user")
    },
    Operation {
        body: Some(Body::of::<LogoutBody>(r#"{"issued_before":"2030-01-31T12:00:00Z"}"#).optional()),
        answers: &[Answer::json::<LogoutAnswer>(200, "The tokens are refused.")],
        failures: &[TIMEOUT],
        ..Operation::new("POST", "/v1/users/{user}/logout", "logOutUser", "Invalidate the tokens of a user")
    },
    Operation {
        parameters: &[OF_BANS, PAGE, OF_READS],
        answers: &[Answer::json::<BanList>(200, "Page of bans, ordered by user.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/bans", "listBans", "List bans")
    },
    Operation {
        description: "Also disconnects the user. A new ban replaces an earlier one.",
        body: Some(Body::of::<BanBody>(r#"{"until":"2030-01-31T12:00:00Z","reason":"spam"}"#).optional()),
        answers: &[Answer::json::<BanAnswer>(200, "The new ban.")],
        failures: &[TIMEOUT],
        ..Operation::new("PUT", "/v1/bans/{user}", "banUser", "Ban a user")
    },
    Operation {
        answers: &[Answer::empty(204, "The ban is lifted.")],
        failures: &[NOT_FOUND, TIMEOUT],
        ..Operation::new("DELETE", "/v1/bans/{user}", "unbanUser", "Lift a ban")
    },
];
