//! Reads and deletions of stored messages.

use hyper::Method;

use super::{ApiRequest, Client, Error, encoded, query};
use switchboard_wire::http::{MessagePage, MessagesDeleted};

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
            last: None,
            limit: PAGE,
            more: true,
        }
    }

    /// Starts after a position. This wins over [`last`](Self::last).
    #[must_use]
    pub fn since(self, position: impl Into<String>) -> Self {
        Self {
            since: Some(position.into()),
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
            ("last", last.as_deref()),
            ("limit", Some(&limit)),
        ]);
        let call = ApiRequest::get(format!("{}{query}", self.path), self.client.within);

        let page: MessagePage = self.client.ask(&call).await?;
        self.since = Some(page.position.clone());
        self.more = page.more;
        Ok(Some(page))
    }
}
