//! Servers behind a proxy with the restrictions of Redis Software and Redis Cloud.

use std::io::{Error, Result};

use switchboard_push::storage::store::MessageStore;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::access::expect_refusal;
use super::server::{CLUSTER_NODE, Network, Server, store_at};
use crate::redis::RedisStore;
use crate::suite::{Fixture, failures, wait_until_up};

/// Setting that leaves `INFO` to callers that know its other name. Scripts do not.
const HIDDEN_INFO: &str = "rename-command INFO OFNI";

async fn length(from: &mut (impl AsyncBufRead + Unpin)) -> Result<usize> {
    let mut line = String::new();
    from.read_line(&mut line).await?;
    line.trim_end()
        .get(1..)
        .unwrap_or_default()
        .parse()
        .map_err(Error::other)
}

async fn command(from: &mut (impl AsyncBufRead + Unpin)) -> Result<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    for _ in 0..length(from).await? {
        let mut word = vec![0; length(from).await? + 2];
        from.read_exact(&mut word).await?;
        words.push(word[..word.len() - 2].to_vec());
    }
    Ok(words)
}

/// Passes commands on, with these words in the place of `INFO` and its section.
async fn relay(
    mut client: TcpStream,
    server: String,
    info: fn(&[Vec<u8>]) -> Vec<Vec<u8>>,
) -> Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let (commands, mut to_client) = client.split();
    let (mut answers, mut to_server) = server.split();
    let mut commands = BufReader::new(commands);
    let forward = async {
        loop {
            let words = command(&mut commands).await?;
            let words = if words[0] == b"INFO" {
                info(&words[1..])
            } else {
                words
            };
            to_server
                .write_all(&redis::Cmd::new().arg(words).get_packed_command())
                .await?;
        }
    };
    tokio::select! {
        ended = forward => ended,
        ended = copy(&mut answers, &mut to_client) => ended.map(drop),
    }
}

async fn store_behind_proxy(
    server: &Server,
    info: fn(&[Vec<u8>]) -> Vec<Vec<u8>>,
) -> (RedisStore, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = server.address();
    let store = store_at(&format!("redis://{}", listener.local_addr().unwrap()));
    let mut proxy = JoinSet::new();
    proxy.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((client, _)) = listener.accept().await {
            connections.spawn(relay(client, server.clone(), info));
        }
    });
    (store, proxy)
}

struct HostedFixture {
    store: RedisStore,
    server: Server,
    _proxy: JoinSet<()>,
    _network: Network,
}

impl HostedFixture {
    fn copy(&self, from: &str, to: &str) {
        std::fs::copy(
            self.server.folder.path().join(from),
            self.server.folder.path().join(to),
        )
        .unwrap();
    }
}

impl Fixture for HostedFixture {
    const RESTART_BEGINS_ERA: bool = true;

    async fn start() -> Option<Self> {
        let mut network = Network::reserve()?;
        let server = network.server(HIDDEN_INFO).await;
        let refused: String = server
            .send(&[b"EVAL", b"return redis.pcall('INFO').err", b"0"])
            .await;
        assert!(refused.contains("Unknown"), "{refused}");
        let (store, proxy) =
            store_behind_proxy(&server, |section| [&[b"OFNI".to_vec()], section].concat()).await;
        wait_until_up(&store).await;
        Some(Self {
            store,
            server,
            _proxy: proxy,
            _network: network,
        })
    }

    fn store(&self) -> &dyn MessageStore {
        &self.store
    }

    async fn stop(&mut self) {
        self.server.run("SAVE").await;
        self.server.redis.process.kill().await.unwrap();
    }

    async fn resume(&mut self) {
        self.server.redis.restart().await;
    }

    async fn save_copy(&mut self) {
        self.server.run("SAVE").await;
        self.copy("dump.rdb", "copy");
    }

    async fn roll_back(&mut self) {
        self.stop().await;
        self.copy("copy", "dump.rdb");
        self.resume().await;
    }

    async fn flush(&mut self) {
        self.server.run("FLUSHALL").await;
    }

    async fn limit_size(&mut self) {
        self.server.run("CONFIG SET maxmemory 4mb").await;
    }
}

#[tokio::test]
async fn a_server_without_info_in_scripts_keeps_messages_and_shows_losses() {
    let Some(mut fixture) = HostedFixture::start().await else {
        return;
    };
    failures::a_restart_keeps_messages_and_keys(&mut fixture).await;
    fixture.flush().await;
    failures::a_rollback_shows_as_a_gap_in_every_stream(&mut fixture).await;
    fixture.flush().await;
    failures::a_flush_shows_as_a_gap(&mut fixture).await;
    fixture.flush().await;
    failures::a_full_store_still_reads_and_deletes(&mut fixture).await;
}

/// Such a proxy hides the restart of a shard, so its losses would show no gap.
#[tokio::test]
async fn a_proxy_that_hides_shards_is_refused_with_the_remedy() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let node = network.server(CLUSTER_NODE).await;
    node.run("CLUSTER ADDSLOTSRANGE 0 16383").await;
    let without_cluster = |_: &[Vec<u8>]| ["INFO", "server", "replication"].map(Vec::from).to_vec();
    let (store, _proxy) = store_behind_proxy(&node, without_cluster).await;
    expect_refusal(&store, "give the database one shard").await;
}
