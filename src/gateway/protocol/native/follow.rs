//! Requests of clients to follow the online state of users.

use std::sync::Arc;

use switchboard_directory::limits::is_user;
use switchboard_directory::scope;
use switchboard_push::view::View;
use switchboard_wire::client::ServerFrame;

use super::json_frames;
use super::requests::FollowRequest;
use crate::connection::handle::Handle;
use crate::connection::reply::{Reply, SubscriptionError};
use crate::presence::users::{FollowError, UserFollowers};
use crate::replica::Replica;

/// Handles a request. Returns the answer, if the request gets one.
pub(crate) fn take(
    following: &UserFollowers,
    replica: &Replica,
    handle: &Handle,
    request: FollowRequest,
) -> Option<ServerFrame> {
    let FollowRequest { id, users, begins } = request;
    let refuse = |code, why: String, temporary| {
        Some(json_frames::refusal(
            id.as_ref().map(|id| &*id.0),
            code,
            why,
            temporary,
        ))
    };

    if users.is_empty() {
        return refuse(
            "bad_request",
            String::from("the frame names no \"users\""),
            false,
        );
    }
    if let Some(user) = users.iter().find(|user| !is_user(user)) {
        let user: String = user.chars().take(64).collect();
        return refuse(
            "bad_request",
            format!(
                "{user:?} is not a valid user: a user has 1 to 255 bytes without control characters"
            ),
            false,
        );
    }
    let is_forbidden = |user: &&String| !handle.permissions.may_follow(user);
    if begins && let Some(user) = users.iter().find(is_forbidden) {
        return refuse("forbidden", forbidden(user), false);
    }

    let app = scope::app_of(&handle.client.user);
    let users: Vec<Arc<str>> = users.iter().map(|user| scope::stored(app, user)).collect();
    if !begins {
        following.unfollow(handle.serial(), &users);
    } else if let Err(refused) = following.follow(handle.serial(), &users) {
        return refuse(
            "limit",
            refused.to_string(),
            refused == FollowError::Gateway,
        );
    }

    id.map(|re| ServerFrame::Ok {
        re: Box::new(re),
        revision: replica.revision(),
        data: None,
    })
}

/// Ends the following of users whom a newer token does not allow, and tells the client.
pub(super) fn enforce_rights(following: &UserFollowers, handle: &Handle) {
    let mut users = following.followed_by(handle.serial());
    users.retain(|user| !handle.permissions.may_follow(scope::bare(user)));
    following.unfollow(handle.serial(), &users);

    if let Some(user) = users.first() {
        let why = forbidden(scope::bare(user));
        handle.reply(Reply::Refusal(
            None,
            SubscriptionError::new("forbidden", why),
        ));
    }
}

fn forbidden(user: &str) -> String {
    format!(
        "the token does not allow following {user:?}; its claim `follow` lists the allowed users"
    )
}
