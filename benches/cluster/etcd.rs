//! etcd as a peer: three members, through their JSON interface.

use std::process::Command;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_test_kit::{installed_as, poll};
use tokio::time::{Instant, sleep};

use super::crowd::PATIENCE;
use super::floors::{Program, connect};
use super::processes::{Cluster, get};
use super::push::post;

/// Most operations of a transaction that etcd takes by default.
pub(crate) const TRANSACTION_MAX: usize = 128;

/// Interval of the lookups that wait for the end of a lease.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// etcd cluster of this benchmark. Killed when dropped.
pub(crate) struct Etcd {
    members: Vec<Program>,
    /// Address of the leader for clients.
    pub(crate) leader: String,
}

impl Etcd {
    /// Starts three members on addresses and in the folder of `beside`; `None` without `etcd`.
    pub(crate) async fn start(beside: &Cluster) -> Option<Self> {
        let (program, hosts) = (
            installed_as(&["etcd"])?,
            [91, 92, 93].map(|n| beside.host(n)),
        );
        let founders = hosts
            .clone()
            .map(|host| format!("{host}=http://{host}:2380"))
            .join(",");
        let members = hosts.iter().map(|host| {
            let (clients, peers) = (format!("http://{host}:2379"), format!("http://{host}:2380"));
            let mut command = Command::new(&program);
            command
                .args(["--name", host, "--initial-cluster", &founders, "--data-dir"])
                .arg(beside.dir().join(host));
            command.args([
                "--listen-client-urls",
                &clients,
                "--advertise-client-urls",
                &clients,
            ]);
            command.args([
                "--listen-peer-urls",
                &peers,
                "--initial-advertise-peer-urls",
                &peers,
            ]);
            Program::run(&mut command)
        });
        let members = members.collect();
        let leader = poll(PATIENCE, async || {
            for host in &hosts {
                let metrics = get(&beside.http, &format!("http://{host}:2379/metrics")).await;
                if metrics.is_some_and(|(_, text)| {
                    String::from_utf8_lossy(&text).contains("\netcd_server_is_leader 1")
                }) {
                    return Some(format!("{host}:2379"));
                }
            }
            None
        });
        Some(Self {
            leader: leader.await.expect("etcd has a leader"),
            members,
        })
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.members.iter().map(Program::pid).collect()
    }

    /// Measures the time until the key of a server is gone, in ms. The server has renewed its lease
    /// for the last time `since_renewal` before its end, whether it was killed or has frozen.
    pub(crate) async fn ms_until_expired(&self, lease: Duration, since_renewal: Duration) -> f64 {
        let mut stream = connect(&self.leader).await;
        let mut ask = async |path: &str, body: Value| -> Value {
            let answer = post(&mut stream, &self.leader, path, &body.to_string()).await;
            let (_, body) = answer.split_once("\r\n\r\n").expect("an answer has a head");
            serde_json::from_str(body).expect("etcd answers JSON")
        };

        let key = STANDARD.encode(format!("user:{:016x}", fastrand::u64(..)));
        let granted = ask("/v3/lease/grant", json!({ "TTL": lease.as_secs() })).await;
        ask("/v3/kv/put", json!({ "key": key, "lease": granted["ID"] })).await;
        sleep(since_renewal).await;

        let ended = Instant::now();
        let mut is_online =
            async || ask("/v3/kv/range", json!({ "key": key })).await["count"] == "1";
        assert!(is_online().await, "etcd has the key");
        while is_online().await {
            assert!(ended.elapsed() < lease + PATIENCE, "the lease ends");
            sleep(LOOK_EVERY).await;
        }
        ended.elapsed().as_secs_f64() * 1e3
    }

    /// Measures puts of new keys per second, with up to `batch` of them in a transaction.
    pub(crate) async fn puts(
        &self,
        callers: usize,
        batch: usize,
        value_bytes: usize,
        time: Duration,
    ) -> f64 {
        let (began, batch, value) = (
            Instant::now(),
            batch.min(TRANSACTION_MAX),
            STANDARD.encode("x".repeat(value_bytes)),
        );
        let put = |_| {
            let key = STANDARD.encode(format!("user:{:016x}", fastrand::u64(..)));
            format!(r#"{{"requestPut":{{"key":"{key}","value":"{value}"}}}}"#)
        };
        let caller = async |_| {
            let (mut stream, mut done) = (connect(&self.leader).await, 0);
            while began.elapsed() < time {
                let body = format!(
                    r#"{{"success":[{}]}}"#,
                    (0..batch).map(put).collect::<Vec<_>>().join(",")
                );
                let answer = post(&mut stream, &self.leader, "/v3/kv/txn", &body).await;
                assert!(answer.contains("\"succeeded\":true"), "{answer}");
                done += batch;
            }
            done
        };
        join_all((0..callers).map(caller))
            .await
            .into_iter()
            .sum::<usize>() as f64
            / began.elapsed().as_secs_f64()
    }
}
