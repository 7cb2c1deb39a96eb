//! Look-ups of users and connections.

use std::collections::BTreeMap;

use super::{ApiRequest, Client, Error, Subject, encoded, json};
use switchboard_wire::http::{
    ConnectionBody, ConnectionList, ErrorCode, UserBody, UsersBody, UsersQuery,
};

/// Connections in one page.
const PAGE: &str = "1000";

impl Client {
    /// Looks up a user, who may never have connected.
    ///
    /// # Errors
    /// See [`Error`]. If the state is not known, this is an error and never an offline user.
    pub async fn user(&self, user: &str) -> Result<UserBody, Error> {
        let call = self.lookup_request("/v1/users/", user);
        self.ask_about(Subject::User(user), &call).await
    }

    /// Looks up to 10,000 users up, all at one revision.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn users<U: AsRef<str>>(
        &self,
        users: &[U],
    ) -> Result<BTreeMap<String, UserBody>, Error> {
        let users = users.iter().map(|user| user.as_ref().to_owned()).collect();
        let call = ApiRequest {
            method: hyper::Method::POST,
            path: self.with_freshness("/v1/users:lookup"),
            body: json(&UsersQuery { users })?,
            is_repeatable: true,
            ..self.base_request()
        };

        match self.ask_about::<UsersBody>(Subject::Users, &call).await {
            Ok(mut found) => {
                for user in found.users.values_mut() {
                    user.revision = Some(found.revision);
                }
                Ok(found.users)
            }
            // A look-up has no effect, although it is a POST.
            Err(Error::Unknown { why }) => Err(Error::without_answer(why, false)),
            Err(error) => Err(error),
        }
    }

    /// Looks up a connection by its ID; `None` if it has ended.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn connection(&self, id: &str) -> Result<Option<ConnectionBody>, Error> {
        let call = self.lookup_request("/v1/connections/", id);
        match self.ask_about(Subject::Connection(id), &call).await {
            Ok(connection) => Ok(Some(connection)),
            Err(error)
                if matches!(error.code(), Some(ErrorCode::NotFound | ErrorCode::Offline)) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn lookup_request(&self, collection: &str, name: &str) -> ApiRequest {
        let path = [collection, &encoded(name), "?", &self.lookup_query].concat();
        ApiRequest::get(path, self.within)
    }

    /// Lists connections in pages.
    pub fn connections(&self, filter: ConnectionFilter) -> ConnectionPages {
        ConnectionPages {
            client: self.clone(),
            filter,
            cursor: Some(String::new()),
        }
    }
}

/// Filter for connections. An empty one lists all.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ConnectionFilter {
    /// Only connections of this user.
    pub user: Option<String>,
    /// Only connections of this gateway or server.
    pub gateway: Option<String>,
    /// Only connections of this device.
    pub device: Option<String>,
    /// Only subscribers of this topic.
    pub topic: Option<String>,
}

/// Connections in pages of up to 1,000.
#[derive(Debug)]
pub struct ConnectionPages {
    client: Client,
    filter: ConnectionFilter,
    /// Place of the next page; `None` after the last.
    cursor: Option<String>,
}

impl ConnectionPages {
    /// Reads the next page; `None` after the last. A page can be empty and still have a next one.
    /// Each page has a revision of its own. A [`Watch`](super::Watch) after the revision of the
    /// first one shows everything that changed meanwhile.
    ///
    /// # Errors
    /// See [`Error`]. Another call repeats the page.
    pub async fn next(&mut self) -> Result<Option<ConnectionList>, Error> {
        let Some(cursor) = &self.cursor else {
            return Ok(None);
        };

        let ConnectionFilter {
            user,
            gateway,
            device,
            topic,
        } = &self.filter;
        let query = [
            ("user", user.as_deref()),
            ("gateway", gateway.as_deref()),
            ("device", device.as_deref()),
            ("topic", topic.as_deref()),
            ("limit", Some(PAGE)),
            (
                "cursor",
                Some(&**cursor).filter(|cursor| !cursor.is_empty()),
            ),
        ];

        let page: ConnectionList = self.client.look_up("/v1/connections", &query).await?;
        self.cursor.clone_from(&page.next_cursor);
        Ok(Some(page))
    }

    /// Reads all remaining pages.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn all(mut self) -> Result<Vec<ConnectionBody>, Error> {
        let mut all = Vec::new();
        while let Some(page) = self.next().await? {
            all.extend(page.connections);
        }
        Ok(all)
    }
}
