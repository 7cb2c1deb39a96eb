//! Failover of Redis behind one address, as with a name or a Service: new connections reach the new
//! master, and open ones stay with the former.
//!
//! The servers share a host and hand the port over, which leaves their open connections alone.

use std::fs;
use std::time::Duration;

use fastrand::Rng;
use switchboard_test_kit::pause;
use tokio::time::Instant;

use super::store::REDIS_PORT;
use super::{Cluster, HarnessError, READY_WITHIN, REDIS};

/// Port of the replica until its promotion, and of the former master afterwards.
const REPLICA_PORT: u16 = REDIS_PORT + 1;
const FORMER_PORT: u16 = REDIS_PORT + 2;

const FORMER_FOLDER: &str = "redis-former";

/// Longest time for the processes to leave a demoted master. A frozen one stays.
const LEAVE_WITHIN: Duration = Duration::from_secs(3);

/// Time for a process to reach the new master after it has left the former one.
const ARRIVAL: Duration = Duration::from_secs(1);

/// Time for a process whose connection has ended to open the next one.
const RECONNECT: Duration = Duration::from_millis(100);

/// Time in which both masters take messages.
const SPLIT: Duration = Duration::from_secs(1);

impl Cluster {
    /// Replaces the master by a new replica, and ends half of the connections to the former master.
    /// Returns the numbers of the connections that have ended and stayed.
    ///
    /// # Errors
    /// When a server does not do its part.
    pub async fn promote_redis_replica(
        &mut self,
        rng: &mut Rng,
    ) -> Result<(usize, usize), HarnessError> {
        // A running server keeps its folder under a new name.
        fs::rename(self.store_folder(REDIS), self.base.file(FORMER_FOLDER))?;
        let (mut next, ip) = (self.new_redis()?, self.redis_ip());
        let lasting = next.launch().arguments.clone();
        let as_replica = format!("--port {REPLICA_PORT} --replicaof {ip} {REDIS_PORT}");
        next.launch()
            .arguments
            .extend(as_replica.split(' ').map(str::to_owned));
        next.spawn()?;
        next.launch().arguments = lasting;
        self.former_redis = self.redis.replace(next);

        self.wait_for_redis_replica().await?;
        self.ask_redis_at(REPLICA_PORT, "REPLICAOF NO ONE").await?;
        self.ask_redis(&format!("CONFIG SET port {FORMER_PORT}"))
            .await?;
        self.ask_redis_at(REPLICA_PORT, &format!("CONFIG SET port {REDIS_PORT}"))
            .await?;

        let mut clients = self.former_redis_clients().await?;
        rng.shuffle(&mut clients);
        let (moved, stayed) = clients.split_at(clients.len() / 2);
        for id in moved {
            self.ask_redis_at(FORMER_PORT, &format!("CLIENT KILL ID {id}"))
                .await?;
        }

        tokio::time::sleep(RECONNECT).await;
        self.hold_the_split().await?;
        Ok((moved.len(), stayed.len()))
    }

    /// Closes the address to new connections for a while. Otherwise a process that has stayed finds
    /// the new master, and fences the former one before that has taken a message.
    async fn hold_the_split(&self) -> Result<(), HarnessError> {
        self.ask_redis(&format!("CONFIG SET port {REPLICA_PORT}"))
            .await?;
        tokio::time::sleep(SPLIT).await;
        self.ask_redis_at(REPLICA_PORT, &format!("CONFIG SET port {REDIS_PORT}"))
            .await?;
        Ok(())
    }

    /// Waits until the replica has the data of its master, also in its own files.
    async fn wait_for_redis_replica(&self) -> Result<(), HarnessError> {
        let give_up = Instant::now() + READY_WITHIN;
        loop {
            let info = self
                .ask_redis_at(REPLICA_PORT, "INFO")
                .await
                .unwrap_or_default();
            let signs = [
                "master_link_status:up",
                "aof_rewrite_in_progress:0",
                "aof_rewrite_scheduled:0",
            ];
            if signs.into_iter().all(|sign| info.contains(sign)) {
                return Ok(());
            }
            if Instant::now() > give_up {
                return Err(HarnessError(
                    "the replica of Redis does not follow its master".to_owned(),
                ));
            }
            pause().await;
        }
    }

    /// Makes the former master a replica, if there is one, and removes it when it is unused.
    ///
    /// # Errors
    /// When that server does not answer, or its files can't be removed.
    pub async fn demote_former_redis(&mut self) -> Result<(), HarnessError> {
        let Some(mut former) = self.former_redis.take() else {
            return Ok(());
        };
        // Without a master to copy, the former one leaves no child process and no files behind.
        self.ask_redis_at(
            FORMER_PORT,
            &format!("REPLICAOF {} {REPLICA_PORT}", self.redis_ip()),
        )
        .await?;
        let give_up = Instant::now() + LEAVE_WITHIN;
        while !self.former_redis_clients().await?.is_empty() && Instant::now() < give_up {
            pause().await;
        }
        former.kill().await?;
        tokio::time::sleep(ARRIVAL).await;
        Ok(fs::remove_dir_all(self.base.file(FORMER_FOLDER))?)
    }

    /// Ids of the connections that reached the former master at the address of the store.
    async fn former_redis_clients(&self) -> Result<Vec<String>, HarnessError> {
        let list = self
            .ask_redis_at(FORMER_PORT, "CLIENT LIST TYPE normal")
            .await?;
        let address = format!("laddr={}:{REDIS_PORT} ", self.redis_ip());
        let id = |line: &str| Some(line.strip_prefix("id=")?.split_once(' ')?.0.to_owned());
        Ok(list
            .lines()
            .filter(|line| line.contains(&address))
            .filter_map(id)
            .collect())
    }
}
