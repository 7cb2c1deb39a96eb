//! Redis stream of changes. Its position is a key of its own, which one script changes together
//! with the stream. So every change is in the stream once, whoever writes and whatever breaks.

use redis::{RedisError, cmd};

use super::server::{Connection, RedisServer};
use crate::changes::{Change, ChangeLog, Position};
use crate::error::BrokerError;

const SCRIPT: &str = include_str!("append.lua");

/// Stream of changes.
pub(super) struct ChangeStream {
    server: RedisServer,
    key: String,
    /// Maximum entries, of which Redis keeps slightly more.
    entries_max: u64,
    connection: Option<Connection>,
    /// Stored position, as the script has to find it.
    found: String,
    has_entries: bool,
}

impl ChangeStream {
    pub(super) fn new(server: RedisServer, key: &str, entries_max: u64) -> Self {
        Self {
            server,
            key: key.to_owned(),
            entries_max,
            connection: None,
            found: String::new(),
            has_entries: false,
        }
    }

    /// Key of the position, on the same node of a Redis cluster.
    fn position_key(&self) -> String {
        format!("{{{}}}:position", self.key)
    }

    async fn append(&mut self, changes: &[Change], position: &str) -> Result<bool, RedisError> {
        let connection = self.server.reuse(&mut self.connection).await?;

        let mut script = cmd("EVAL");
        script
            .arg(SCRIPT)
            .arg(2)
            .arg(&self.key)
            .arg(self.position_key());
        script.arg(&self.found).arg(position).arg(self.entries_max);
        for change in changes {
            let fields = change.fields();
            script.arg(fields.len() * 2);
            for (name, value) in &fields {
                script.arg(name).arg(value);
            }
        }

        let is_appended = connection.send(&script).await?;
        self.connection = Some(connection);
        Ok(is_appended)
    }
}

impl ChangeLog for ChangeStream {
    fn has_entries(&self) -> bool {
        self.has_entries
    }

    async fn position(&mut self) -> Result<Option<Position>, BrokerError> {
        let connection = self.server.reuse(&mut self.connection).await?;
        let read = connection
            .send::<Option<String>>(cmd("GET").arg(self.position_key()))
            .await;
        self.found = read?.unwrap_or_default();
        if self.found.is_empty() {
            // A user without the right to count still gets its changes.
            self.has_entries = connection
                .send::<u64>(cmd("XLEN").arg(&self.key))
                .await
                .is_ok_and(|length| length > 0);
        }
        self.connection = Some(connection);

        if self.found.is_empty() {
            Ok(None)
        } else {
            Ok(Some(self.found.parse()?))
        }
    }

    async fn store(&mut self, changes: &[Change], position: &Position) -> Result<(), BrokerError> {
        let position = position.to_string();
        if !self.append(changes, &position).await? {
            return Err(BrokerError::OtherWriter(self.key.clone()));
        }

        self.found = position;
        Ok(())
    }

    /// The script stores each position at once, and the lease shows whether Redis answers.
    async fn flush(&mut self, _: &Position) -> Result<(), BrokerError> {
        Ok(())
    }
}
