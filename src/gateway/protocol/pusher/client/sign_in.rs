//! Sign-in of a client, and its watchlist.

use std::sync::Arc;

use switchboard_directory::{Serial, scope};

use super::{Client, Connection, POLICY, send};
use crate::connection::handle::ClientInfo;
use crate::driver::Step;
use crate::presence::users::USERS_OF_CLIENT_MAX;
use crate::protocol::pusher::authorization;
use crate::protocol::pusher::frames::{self, WATCHLIST_CUT};
use crate::protocol::pusher::requests::SignIn;

impl Client<'_> {
    /// Lists the connection under a user, unless it has that name already, and returns the serial
    /// of that registration. A banned user is closed.
    pub(super) async fn list_as(
        &mut self,
        connection: &mut Connection<'_>,
        id: &str,
    ) -> Step<Serial> {
        let user = scope::scoped(&self.app.id, id);
        if let Some(known) = connection
            .listed()
            .iter()
            .find(|listed| listed.client.user == user)
        {
            return Ok(known.serial());
        }

        let channels = &self.channels;
        let signed_in = self.user.as_ref().map(|user| &*user.id);
        let is_needed = |user: &str| {
            signed_in == Some(scope::bare(user)) || channels.has_member(scope::bare(user))
        };
        connection.keep_names(is_needed).await;

        let who = ClientInfo {
            user,
            ..connection.handle.client.clone()
        };
        Ok(connection.list_as(who, POLICY).await?.serial())
    }

    /// Answers when the directory lists the connection under its user. A banned user is closed.
    pub(super) async fn sign_in(
        &mut self,
        connection: &mut Connection<'_>,
        request: &SignIn,
    ) -> Step {
        let (user, watchlist) = match authorization::sign_in(&self.app, &self.socket_id, request) {
            Ok(signed) => signed,
            Err(why) => return send(connection, &frames::error(None, &why)).await,
        };
        if self.user.as_ref().is_some_and(|known| known.id != user.id) {
            return send(
                connection,
                &frames::error(None, "The connection is signed in as another user"),
            )
            .await;
        }

        let serial = self.list_as(connection, &user.id).await?;
        let driver = &self.pusher.driver;
        driver.sign_in_member(&connection.handle, &user.id).await?;

        self.user = Some(Box::new(user));
        send(connection, &frames::signed_in(&request.user_data)).await?;

        if watchlist.is_empty() {
            return Ok(());
        }

        let users: Vec<Arc<str>> = watchlist
            .iter()
            .take(USERS_OF_CLIENT_MAX)
            .map(|id| scope::scoped(&self.app.id, id))
            .collect();
        let why = match self.pusher.following.follow(serial, &users) {
            Ok(()) if users.len() == watchlist.len() => return Ok(()),
            Ok(()) => format!(
                "The watchlist has {} users; the first {USERS_OF_CLIENT_MAX} count",
                watchlist.len()
            ),
            Err(error) => error.to_string(),
        };
        send(connection, &frames::error(Some(WATCHLIST_CUT), &why)).await
    }
}
