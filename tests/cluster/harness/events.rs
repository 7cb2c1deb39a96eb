//! Client with an event stream, which reads as `EventSource` does.

use std::process::Stdio;

use serde_json::{Value, json};
use switchboard_test_kit::OwnedChild;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::{Answer, Http, Process, in_time};

/// Response to `GET /sse`.
pub struct Events {
    lines: Lines<BufReader<Box<dyn AsyncRead + Send + Sync + Unpin>>>,
    /// Status line and headers.
    pub head: String,
    /// Id that a reconnect would show.
    pub last_id: String,
    /// Delay of a reconnect.
    pub retry_ms: u64,
    /// Secret for posts, from the event `opened`.
    pub secret: String,
    /// Data and id of an event that is not complete.
    incomplete: (Vec<String>, Option<String>),
    clients: String,
    _curl: Option<OwnedChild>,
}

impl Events {
    pub async fn open(gateway: &Process, query: &str) -> Self {
        Self::open_with(gateway.address("clients"), query, "").await
    }

    /// Opens a stream as `EventSource` does after this one.
    pub async fn reopen(self, gateway: &Process, query: &str) -> Self {
        let header = format!("Last-Event-ID: {}\r\n", self.last_id);
        drop(self);
        Self::open_with(gateway.address("clients"), query, &header).await
    }

    /// Opens a stream by HTTP/1.0, which proxies pass on without chunks. Headers end with CRLF.
    pub async fn open_with(address: &str, query: &str, headers: &str) -> Self {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET /sse?{query} HTTP/1.0\r\nHost: {address}\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        Self::read_head(Box::new(stream), address, None).await
    }

    /// Opens a stream with `curl -N`; `None` if that program is missing.
    pub async fn curl(arguments: &[&str]) -> Option<Self> {
        let mut command = Command::new(switchboard_test_kit::installed("curl")?);
        command
            .args([
                "-N",
                "--silent",
                "--show-error",
                "--noproxy",
                "*",
                "--include",
            ])
            .args(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut curl = OwnedChild::spawn(&mut command).unwrap();
        Some(Self::read_head(Box::new(curl.stdout.take().unwrap()), "", Some(curl)).await)
    }

    async fn read_head(
        stream: Box<dyn AsyncRead + Send + Sync + Unpin>,
        clients: &str,
        curl: Option<OwnedChild>,
    ) -> Self {
        let (mut lines, mut head) = (BufReader::new(stream).lines(), String::new());
        while let Some(line) = in_time("a header", lines.next_line())
            .await
            .unwrap()
            .filter(|line| !line.is_empty())
        {
            head = head + &line + "\n";
        }
        let (last_id, secret, incomplete) = Default::default();
        Self {
            lines,
            head,
            last_id,
            retry_ms: 0,
            secret,
            incomplete,
            clients: clients.to_owned(),
            _curl: curl,
        }
    }

    pub fn status(&self) -> u16 {
        self.head.split(' ').nth(1).unwrap_or("0").parse().unwrap()
    }

    /// Next event with data; `None` at the end of the stream. Cancel-safe.
    async fn event(&mut self) -> Option<Value> {
        loop {
            let line = self.lines.next_line().await.ok()??;
            assert!(
                !line.contains('\r'),
                "a browser would end the line early: {line:?}"
            );
            match line.split_once(": ") {
                Some(("data", data)) => self.incomplete.0.push(data.to_owned()),
                Some(("id", id)) => self.incomplete.1 = Some(id.to_owned()),
                Some(("retry", ms)) => self.retry_ms = ms.parse().unwrap(),
                _ if line.is_empty() => {
                    let (data, id) = std::mem::take(&mut self.incomplete);
                    self.last_id = id.unwrap_or_else(|| self.last_id.clone());
                    if !data.is_empty() {
                        return Some(serde_json::from_str(&data.join("\n")).unwrap());
                    }
                }
                _ => panic!("unknown line: {line}"),
            }
        }
    }

    /// Next frame other than a ping; `None` at the end of the connection. Answers probes.
    pub async fn next(&mut self) -> Option<Value> {
        loop {
            let event = in_time("an event", self.event()).await?;
            match event["type"].as_str().unwrap() {
                "opened" => event["secret"]
                    .as_str()
                    .unwrap()
                    .clone_into(&mut self.secret),
                "probe" => drop(self.post_to(&self.clients, json!({})).await),
                "ping" => {}
                "closed" => {
                    assert_eq!(in_time("the end", self.event()).await, None);
                    return None;
                }
                _ => return Some(event),
            }
        }
    }

    /// Reads without any answer until `is_last` accepts an event and the number of pings so far.
    pub async fn ignore_pings_until(&mut self, is_last: impl Fn(&Value, usize) -> bool) {
        let mut pings = 0;
        loop {
            let event = in_time("an event", self.event())
                .await
                .expect("the stream stays open");
            assert_ne!(event["type"], "goodbye", "{event}");
            pings += usize::from(event["type"] == "ping");
            if is_last(&event, pings) {
                return;
            }
        }
    }

    /// Next frame other than a ping, which must have this type.
    pub async fn frame(&mut self, kind: &str) -> Value {
        let frame = self
            .next()
            .await
            .unwrap_or_else(|| panic!("the end instead of a {kind}: {}", self.head));
        assert_eq!(frame["type"], kind, "{frame}");
        frame
    }

    /// Posts a body, with the secret of this stream, to a clients listener.
    pub async fn post_to(&self, address: &str, mut body: Value) -> Answer {
        body["secret"] = json!(self.secret);
        Http::default()
            .post(&format!("http://{address}"), "/sse", body)
            .await
    }
}
