//! Lookups of random users in the protocols of the systems.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::etcd::TRANSACTION_MAX;
use crate::floors::connect;
use crate::push::{answer, post};
use crate::redis;
use crate::registrations::{op_bytes, user};

/// Keys in one command that fills Redis.
const FILL_BATCH: usize = 1000;

/// Protocol and freshness of lookups.
#[derive(Debug, Clone, Copy)]
pub(super) enum Protocol {
    Switchboard { is_cached: bool },
    Redis,
    Etcd { is_cached: bool },
}

/// Server that takes lookups.
#[derive(Debug, Clone)]
pub(super) struct System {
    pub(super) name: &'static str,
    pub(super) protocol: Protocol,
    pub(super) address: String,
    /// All processes of the system.
    pub(super) pids: Vec<u32>,
}

impl System {
    /// Looks users up in one request, and checks that they are found or not.
    pub(super) async fn look_up(&self, stream: &mut TcpStream, users: &[String], are_online: bool) {
        let (answer, mark) = match self.protocol {
            Protocol::Switchboard { is_cached } => (
                self.ask_switchboard(stream, users, is_cached).await,
                r#""online":true"#,
            ),
            Protocol::Etcd { is_cached } => (
                self.ask_etcd(stream, users, is_cached).await,
                r#""count":"1""#,
            ),
            Protocol::Redis => return ask_redis(stream, users).await,
        };
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        assert_eq!(answer.contains(mark), are_online, "{answer}");
    }

    async fn ask_switchboard(
        &self,
        stream: &mut TcpStream,
        users: &[String],
        is_cached: bool,
    ) -> String {
        let query = if is_cached { "?consistency=cached" } else { "" };
        let [user] = users else {
            let body = format!(r#"{{"users":["{}"]}}"#, users.join(r#"",""#));
            return post(
                stream,
                &self.address,
                &format!("/v1/users:lookup{query}"),
                &body,
            )
            .await;
        };

        let host = &self.address;
        let request = format!("GET /v1/users/{user}{query} HTTP/1.1\r\nhost: {host}\r\n\r\n");
        let sent = stream.write_all(request.as_bytes()).await;
        sent.expect("the gateway reads");
        answer(stream).await
    }

    async fn ask_etcd(&self, stream: &mut TcpStream, users: &[String], is_cached: bool) -> String {
        let range = |user: &String| {
            let key = STANDARD.encode(user);
            format!(r#"{{"key":"{key}","serializable":{is_cached}}}"#)
        };
        if let [user] = users {
            return post(stream, &self.address, "/v3/kv/range", &range(user)).await;
        }

        let request = |user| format!(r#"{{"requestRange":{}}}"#, range(user));
        transact(stream, &self.address, users.iter().map(request)).await
    }
}

async fn transact(
    stream: &mut TcpStream,
    address: &str,
    requests: impl Iterator<Item = String>,
) -> String {
    let body = format!(r#"{{"success":[{}]}}"#, Vec::from_iter(requests).join(","));
    post(stream, address, "/v3/kv/txn", &body).await
}

/// Value of a user in the other systems, as long as a registration.
fn value() -> String {
    "x".repeat(op_bytes())
}

async fn send_command(stream: &mut TcpStream, words: &[&str]) {
    let mut command = format!("*{}\r\n", words.len());
    for word in words {
        command += &format!("${}\r\n{word}\r\n", word.len());
    }
    let sent = stream.write_all(command.as_bytes()).await;
    sent.expect("Redis reads");
}

/// Sends `GET` or `MGET` for users that exist.
async fn ask_redis(stream: &mut TcpStream, users: &[String]) {
    let (verb, head) = match users.len() {
        1 => ("GET", String::new()),
        count => ("MGET", format!("*{count}\r\n")),
    };
    let words = Vec::from_iter([verb].into_iter().chain(users.iter().map(String::as_str)));
    send_command(stream, &words).await;

    let value = value();
    let expected = head + &format!("${}\r\n{value}\r\n", value.len()).repeat(users.len());
    let mut answer = vec![0; expected.len()];
    stream.read_exact(&mut answer).await.expect("Redis answers");
    assert_eq!(answer, expected.as_bytes());
}

/// Stores the users with these serials in Redis.
pub(super) async fn fill_redis(address: &str, serials: Range<u64>) {
    let mut stream = connect(address).await;
    let value = value();

    for some in Vec::from_iter(serials.map(|serial| user(0, serial))).chunks(FILL_BATCH) {
        let pairs = some.iter().flat_map(|user| [&**user, &value]);
        send_command(
            &mut stream,
            &Vec::from_iter(["MSET"].into_iter().chain(pairs)),
        )
        .await;

        let mut answer = [0; redis::OK.len()];
        stream.read_exact(&mut answer).await.expect("Redis answers");
        assert_eq!(answer, redis::OK);
    }
}

/// Stores the users with these serials in etcd.
pub(super) async fn fill_etcd(address: &str, serials: Range<u64>) {
    let mut stream = connect(address).await;
    let value = STANDARD.encode(value());
    let put = |serial: &u64| {
        let key = STANDARD.encode(user(0, *serial));
        format!(r#"{{"requestPut":{{"key":"{key}","value":"{value}"}}}}"#)
    };

    for some in Vec::from_iter(serials).chunks(TRANSACTION_MAX) {
        let answer = transact(&mut stream, address, some.iter().map(put)).await;
        assert!(answer.contains(r#""succeeded":true"#), "{answer}");
    }
}
