//! Multiplexed connection for commands.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Cmd, FromRedisValue, Pipeline, RedisConnectionInfo, RedisError,
    RedisResult, Value,
};
use switchboard_deadline::{Deadline, DeadlineExceeded};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::Transport;

/// Longest time for authentication and the choice of the database.
const SETUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Connection for commands. It never repeats one. Dropping it closes the connection.
pub struct Connection {
    commands: MultiplexedConnection,
    closed: CancellationToken,
    _driver: JoinSet<()>,
}

/// Error for a server that does not answer.
pub fn late(late: DeadlineExceeded) -> RedisError {
    std::io::Error::from(late).into()
}

impl Connection {
    /// Authenticates and selects the database. `within` limits the wait for each later answer.
    ///
    /// # Errors
    /// When the server refuses the settings, or does not answer.
    pub async fn over(
        stream: Transport,
        settings: &RedisConnectionInfo,
        within: Option<Duration>,
    ) -> RedisResult<Self> {
        let config = AsyncConnectionConfig::new().set_response_timeout(within);
        let setup = MultiplexedConnection::new_with_config(settings, stream, config);
        let (commands, driver) = Deadline::after(SETUP_TIMEOUT)
            .limit(setup)
            .await
            .map_err(late)??;

        let mut tasks = JoinSet::new();
        let closed = CancellationToken::new();
        let end = closed.clone();
        tasks.spawn(async move {
            end.run_until_cancelled(driver).await;
            end.cancel();
        });

        Ok(Self {
            commands,
            closed,
            _driver: tasks,
        })
    }

    /// Sends a command and waits for its answer.
    ///
    /// # Errors
    /// With a [code](RedisError::code) if the server answered with an error.
    pub async fn send<T: FromRedisValue>(&self, command: &Cmd) -> RedisResult<T> {
        command.query_async(&mut self.commands.clone()).await
    }

    /// Sends commands with no other between them. Errors of the server are among the answers.
    ///
    /// # Errors
    /// When an answer is missing.
    pub async fn send_together(&self, commands: &Pipeline) -> RedisResult<Vec<Value>> {
        self.commands
            .clone()
            .send_packed_commands(commands, 0, commands.len())
            .await
    }

    /// Closes the connection. Commands that wait for their answers fail.
    pub fn close(&self) {
        self.closed.cancel();
    }

    /// Whether either side has closed the connection.
    pub fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    /// Waits until either side closes the connection.
    pub async fn closed(&self) {
        self.closed.cancelled().await;
    }
}
