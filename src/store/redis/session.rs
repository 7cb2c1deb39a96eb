//! Connection to one process of a server, from its first call to its last.
//!
//! A script is told the name of its server, and an `INFO` behind the script confirms that name. The
//! name changes under an open connection with a promotion, or when a proxy moves the connection.

use std::time::Duration;

use redis::{Cmd, FromRedisValue, RedisResult, Value, cmd, pipe};
use switchboard_deadline::Deadline;
use switchboard_redis::Connection;
use switchboard_runtime::lock::Lock;
use switchboard_wire::stored::StoreError;
use switchboard_wire::survey::app_part;

use super::errors::{
    ConnectError, DEPOSED, REPLACED, UNCONFIRMED, about, coded, explained, is_failover,
    lacks_script,
};
use super::info::{Eviction, ID_BYTES, ServerInfo};
use super::script::{self, Call, Operation, SessionCall, Target};
use super::shares::Shares;
use super::witness::{Observation, Witness};

/// Interval between two checks, and between two questions to the Sentinels.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Longest wait for a connection or the answer to a check. With [`CHECK_INTERVAL`] it stays below
/// the time of a call, so a frozen master is known as down when the first call has failed.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_millis(2250);

/// Longest wait for a former master to take its fence.
const FENCE_TIMEOUT: Duration = Duration::from_millis(500);

/// Sections of `INFO` that name a server. Proxies may take only one in a command.
const NAME_SECTIONS: &[&str] = &["server", "replication"];

const NAME_AND_MEMORY_SECTIONS: &[&str] = &["server", "replication", "memory"];

/// Section of `INFO` with all that a check needs.
const USUAL_SECTIONS: &[&str] = &["default"];

/// Facts about a server as of the last check.
#[derive(Clone, Copy)]
struct ServerStatus {
    /// Configuration epoch of a node of a Cluster.
    epoch: Option<u32>,
    eviction: Eviction,
    unsafe_setting: Option<&'static str>,
}

impl ServerStatus {
    fn of(info: &ServerInfo, epoch: Option<u32>) -> Self {
        Self {
            epoch,
            eviction: info.eviction(),
            unsafe_setting: info.unsafe_setting(),
        }
    }
}

/// Connection that a server has accepted for calls.
pub(super) struct Session {
    pub(super) connection: Connection,
    /// [Name](ServerInfo::server) of the server.
    server: String,
    status: Lock<ServerStatus>,
    witness: Witness,
    pub(super) shares: Shares,
}

impl Session {
    /// Reports the former session first, so that no call precedes an era that is due.
    pub(super) async fn begin(
        connection: Connection,
        info: &ServerInfo,
        is_cluster: bool,
        former: &Observation,
    ) -> Result<Self, ConnectError> {
        // This refuses a server of the wrong kind, and one that is still loading.
        info.run_id(is_cluster)?;

        let status = Lock::new(ServerStatus::of(info, is_cluster.then_some(0)));
        let session = Self {
            connection,
            server: info.server(),
            status,
            witness: Witness::new(),
            shares: Shares::default(),
        };

        if is_cluster {
            session.check().await?;
        } else {
            session.run(former.join(), &former.sighting).await?;
        }
        Ok(session)
    }

    /// First 8 characters of the run id.
    pub(super) fn run_id(&self) -> &str {
        &self.server[..ID_BYTES]
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.status.lock().epoch.is_some()
    }

    fn target<'a>(&'a self, sighting: &'a [u8], lacks_script: bool) -> Target<'a> {
        let ServerStatus {
            epoch, eviction, ..
        } = *self.status.lock();
        Target {
            server: &self.server,
            sighting,
            epoch,
            eviction,
            lacks_script,
        }
    }

    /// Sends a call for a stream. `is_asking` says that the server is still importing its slot.
    pub(super) async fn send(
        &self,
        call: &Call<'_>,
        is_asking: bool,
        lacks_script: bool,
    ) -> RedisResult<Value> {
        let reservation = self.shares.reserve(
            app_part(&call.stream.key),
            call.bytes() as u64,
            call.is_shared,
        );
        let command = call.command(
            self.target(&self.witness.sighting(), lacks_script),
            reservation.room,
        );
        let sections = match call.operation {
            // These move no head, and their changes are right at any server.
            Operation::Sweep { .. }
            | Operation::Confirm(_)
            | Operation::Overdue
            | Operation::MarkReported(_) => &[],
            Operation::Append(_) if reservation.needs_memory => NAME_AND_MEMORY_SECTIONS,
            _ => NAME_SECTIONS,
        };

        let (answer, info) = self.exchange(command, is_asking, sections).await?;
        let answer = if sections.is_empty() {
            answer
        } else {
            self.confirm(answer, &info, !call.is_read())
        };

        let (result, growth) =
            script::with_growth(self.witness.observe(answer)?).unwrap_or((Value::Nil, 0));
        reservation.settle(growth, info.memory());
        Ok(result)
    }

    /// Refuses messages for a server that would lose them.
    pub(super) fn check_safety(&self, shown: &str) -> Result<(), StoreError> {
        let Some(setting) = self.status.lock().unsafe_setting else {
            return Ok(());
        };
        let why = format!("{setting}, or add accept_loss=true to the query of --message-store");
        Err(StoreError::Unavailable(about(shown, &why)))
    }

    pub(super) fn may_evict(&self) -> bool {
        self.status.lock().eviction != Eviction::Never
    }

    /// Sends a command, and right behind it `INFO` for these sections.
    async fn exchange(
        &self,
        command: Cmd,
        is_asking: bool,
        sections: &[&str],
    ) -> RedisResult<(RedisResult<Value>, ServerInfo)> {
        let mut commands = pipe();
        if is_asking {
            commands.cmd("ASKING");
        }
        commands.add_command(command);
        for section in sections {
            commands.cmd("INFO").arg(section);
        }

        let mut answers = self
            .connection
            .send_together(&commands)
            .await?
            .into_iter()
            .skip(is_asking.into());
        let answer = answers.next().unwrap_or(Value::Nil).extract_error();

        let texts = answers.map(|text| Ok(String::from_redis_value(text.extract_error()?)?));
        match texts.collect::<RedisResult<String>>() {
            Ok(text) => Ok((answer, ServerInfo(text))),
            // The code of this error would say that the command did not run.
            Err(error) => Err(answer
                .err()
                .unwrap_or_else(|| coded(UNCONFIRMED, &explained(&error)))),
        }
    }

    /// Answer of a script, as far as it is valid at the server that `info` shows afterwards.
    fn confirm(
        &self,
        answer: RedisResult<Value>,
        info: &ServerInfo,
        is_change: bool,
    ) -> RedisResult<Value> {
        let server = info.server();
        if server == self.server && info.is_master() {
            return answer;
        }

        match answer {
            Err(error) if !is_failover(&error) && !lacks_script(&error) => Err(error),
            Ok(answer) if is_change => {
                // The next session begins an era, so a gap follows this change.
                self.connection.close();
                if info.is_master() {
                    Ok(answer)
                } else {
                    Err(coded(UNCONFIRMED, "the server is a replica now"))
                }
            }
            // The same process has been demoted.
            _ if server.starts_with(self.run_id()) && !info.is_master() => {
                Err(coded(DEPOSED, "this server is a replica"))
            }
            _ => Err(replaced()),
        }
    }

    async fn run(&self, call: SessionCall, sighting: &[u8]) -> RedisResult<()> {
        let send = async |lacks_script| {
            let command = call.command(self.target(sighting, lacks_script));
            let (answer, info) = self.exchange(command, false, USUAL_SECTIONS).await?;
            *self.status.lock() = ServerStatus::of(&info, None);
            self.shares.note_memory(info.memory());
            self.witness
                .observe(self.confirm(answer, &info, false))
                .map(drop)
        };

        match send(false).await {
            Err(error) if lacks_script(&error) => send(true).await,
            outcome => outcome,
        }
    }

    async fn check(&self) -> RedisResult<()> {
        if self.is_cluster() {
            self.check_node().await
        } else {
            self.run(SessionCall::Check, &self.witness.sighting()).await
        }
    }

    /// Asks for the configuration epoch, which grows when the node takes over slots. A slot that
    /// returns from another node may have lost messages there, together with the era of that node.
    async fn check_node(&self) -> RedisResult<()> {
        let (answer, info) = self
            .exchange(cmd("CLUSTER").arg("INFO").take(), false, USUAL_SECTIONS)
            .await?;
        if info.server() != self.server {
            return Err(replaced());
        }

        let epoch = ServerInfo(String::from_redis_value(answer?)?)
            .number("cluster_my_epoch")
            .unwrap_or(0);
        *self.status.lock() = ServerStatus::of(&info, Some(epoch as u32));
        self.shares.note_memory(info.memory());
        Ok(())
    }

    /// Waits until a check gets no answer in time. An error is an answer. Closes the connection if
    /// the server is no master any more, so that an idle process reports to the next one, too.
    pub(super) async fn wait_until_silent(&self) {
        loop {
            Deadline::after(CHECK_INTERVAL).passed().await;
            match Deadline::after(CHECK_TIMEOUT).limit(self.check()).await {
                Ok(Err(error)) if is_failover(&error) => self.connection.close(),
                Ok(_) => {}
                Err(_) => return,
            }
        }
    }

    /// Fences a server that another one has replaced: other processes can store no more there.
    pub(super) async fn leave(&self) {
        let sighting = self.witness.sighting();
        // The witness has the outcome. Without a fence, each process reports for itself.
        let _ = Deadline::after(FENCE_TIMEOUT)
            .limit(self.run(SessionCall::Leave, &sighting))
            .await;
    }

    /// Knowledge for the next session, once this one is closed.
    pub(super) fn observation(&self) -> Observation {
        self.witness.observation(CHECK_INTERVAL + CHECK_TIMEOUT)
    }
}

fn replaced() -> redis::RedisError {
    coded(
        REPLACED,
        "the connection leads to another master than at its start",
    )
}
