//! Reads, confirmations and deletions of stored messages.

use hyper::Method;

use super::{ApiRequest, Client, Error, encoded, json, query};
use switchboard_wire::http::{ConfirmBody, InboxState, MessagePage, MessagesDeleted};

/// Default maximum of messages in one page.
const PAGE: u32 = 1000;

impl Client {
    /// Reads the stored messages of a user, in pages.
    ///
    /// ```no_run
    /// # use switchboard_client::{Client, Error};
    /// # async fn example(client: Client, position: String) -> Result<(), Error> {
    /// let mut pages = client.user_messages("alice").since(position);
    /// while let Some(page) = pages.next().await? {
    ///     println!("{} messages, complete: {}", page.messages.len(), page.recovered);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn user_messages(&self, user: &str) -> MessagePages {
        MessagePages::new(self, path("users", user))
    }

    /// Reads the stored messages of a topic, in pages.
    pub fn topic_messages(&self, topic: &str) -> MessagePages {
        MessagePages::new(self, path("topics", topic))
    }

    /// Confirms that a user has received all messages up to the one with this position or ID.
    ///
    /// # Errors
    /// [`Error::Refused`] with the code `conflict` if no rule covers the user, or the position is
    /// not of this inbox. See [`Error`] for the others.
    pub async fn confirm_messages(&self, user: &str, position: &str) -> Result<InboxState, Error> {
        let position = position.to_owned();
        self.ask(&ApiRequest {
            method: Method::POST,
            path: path("users", user) + "/confirm",
            body: json(&ConfirmBody { position })?,
            is_repeatable: true,
            ..self.base_request()
        })
        .await
    }

    /// Deletes the message with this position or ID from an inbox. Readers see no gap.
    ///
    /// # Errors
    /// [`Error::Refused`] with the code `not_found` if there is no such message, and those of
    /// [`delete_user_messages`](Self::delete_user_messages).
    pub async fn delete_user_message(&self, user: &str, position: &str) -> Result<(), Error> {
        self.delete_message(path("users", user), position).await
    }

    /// The same for a topic.
    ///
    /// # Errors
    /// Those of [`delete_user_message`](Self::delete_user_message).
    pub async fn delete_topic_message(&self, topic: &str, position: &str) -> Result<(), Error> {
        self.delete_message(path("topics", topic), position).await
    }

    async fn delete_message(&self, stream: String, position: &str) -> Result<(), Error> {
        // A proxy may shorten the path to that of the whole stream.
        if position.is_empty() {
            return Err(Error::argument("position: it is empty"));
        }
        self.delete_messages(format!("{stream}/{}", encoded(position)))
            .await
            .map(drop)
    }

    /// Deletes the stored messages of a user, and returns their number.
    ///
    /// # Errors
    /// [`Error::Refused`] with the code `conflict` if no rule covers the user. See [`Error`] for
    /// the others.
    pub async fn delete_user_messages(&self, user: &str) -> Result<u64, Error> {
        self.delete_messages(path("users", user)).await
    }

    /// Deletes the stored messages of a topic, and returns their number.
    ///
    /// # Errors
    /// Those of [`delete_user_messages`](Self::delete_user_messages).
    pub async fn delete_topic_messages(&self, topic: &str) -> Result<u64, Error> {
        self.delete_messages(path("topics", topic)).await
    }

    async fn delete_messages(&self, path: String) -> Result<u64, Error> {
        let answer: MessagesDeleted = self
            .ask(&ApiRequest {
                method: Method::DELETE,
                path,
                ..self.base_request()
            })
            .await?;
        Ok(answer.deleted)
    }
}

fn path(kind: &str, name: &str) -> String {
    format!("/v1/{kind}/{}/messages", encoded(name))
}

/// Stored messages in pages, by default from the oldest retained one.
#[derive(Debug)]
pub struct MessagePages {
    client: Client,
    path: String,
    since: Option<String>,
    before: Option<String>,
    last: Option<u32>,
    limit: u32,
    more: bool,
}

impl MessagePages {
    fn new(client: &Client, path: String) -> Self {
        Self {
            client: client.clone(),
            path,
            since: None,
            before: None,
            last: None,
            limit: PAGE,
            more: true,
        }
    }

    /// Starts after a position, or in an inbox after `"confirmed"`. This wins over
    /// [`last`](Self::last).
    #[must_use]
    pub fn since(self, position: impl Into<String>) -> Self {
        Self {
            since: Some(position.into()),
            ..self
        }
    }

    /// Pages backwards from the message with this position or ID. Each page has its oldest message
    /// first.
    #[must_use]
    pub fn before(self, position: impl Into<String>) -> Self {
        Self {
            before: Some(position.into()),
            ..self
        }
    }

    /// Starts at the oldest of this many newest messages. With 0, the only page has the current
    /// position.
    #[must_use]
    pub fn last(self, count: u32) -> Self {
        Self {
            last: Some(count),
            ..self
        }
    }

    /// Sets the maximum of messages in a page, up to 10,000; default 1,000.
    #[must_use]
    pub fn page_size(self, limit: u32) -> Self {
        Self { limit, ..self }
    }

    /// Reads the next page; `None` after the end of the stream. [`MessagePage::recovered`] reports
    /// a gap, also on a page without messages.
    ///
    /// # Errors
    /// [`Error::Refused`] with the code `conflict` if no rule covers the name. See [`Error`] for
    /// the others. Another call repeats the page.
    pub async fn next(&mut self) -> Result<Option<MessagePage>, Error> {
        if !self.more {
            return Ok(None);
        }

        let last = self.last.map(|last| last.to_string());
        let limit = self.limit.to_string();
        let query = query(&[
            ("since", self.since.as_deref()),
            ("before", self.before.as_deref()),
            ("last", last.as_deref()),
            ("limit", Some(&limit)),
        ]);
        let call = ApiRequest::get(format!("{}{query}", self.path), self.client.within);

        let page: MessagePage = self.client.ask(&call).await?;
        let cursor = if self.before.is_some() {
            &mut self.before
        } else {
            &mut self.since
        };
        *cursor = Some(page.position.clone());
        // With `last`, a read backwards has one page.
        self.more = page.more && self.before.as_ref().and(self.last).is_none();
        Ok(Some(page))
    }
}
