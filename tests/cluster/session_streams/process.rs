//! Process that speaks the protocol frame by frame. Its lease is too long to need a renewal.

use std::collections::VecDeque;

use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::harness::{Cluster, in_time};

/// One stream of a process.
pub struct Stream {
    socket: WebSocketStream<TcpStream>,
    /// Frames that came before the response to a request.
    unread: VecDeque<Value>,
    /// Rest of the latest array.
    rest: VecDeque<Value>,
    /// Sizes in bytes of the arrays so far, if the process takes arrays.
    pub arrays: Option<Vec<usize>>,
    /// Further fields of the `attach`.
    pub options: Value,
    last_id: u64,
    /// Session of the response to `attach`.
    pub session: String,
}

impl Stream {
    /// Opens a stream, and reads the greeting. The error is the status and the body of a refusal.
    pub async fn try_open(api: &str, key: Option<&str>) -> Result<Self, (u16, String)> {
        Self::try_open_as(api, key, None).await
    }

    /// Like [`Self::try_open`], with a value for the header `Switchboard-Server`.
    pub async fn try_open_as(
        api: &str,
        key: Option<&str>,
        description: Option<&str>,
    ) -> Result<Self, (u16, String)> {
        Self::try_open_with(api, "", key, description).await
    }

    /// Opens a stream without a session. `more` continues the query.
    pub async fn without_session(
        api: &str,
        key: Option<&str>,
        more: &str,
    ) -> Result<Self, (u16, String)> {
        let query = format!("?session=false{more}");
        let mut stream = Self::try_open_with(api, &query, key, None).await?;
        stream.arrays = Some(Vec::new());
        Ok(stream)
    }

    async fn try_open_with(
        api: &str,
        query: &str,
        key: Option<&str>,
        description: Option<&str>,
    ) -> Result<Self, (u16, String)> {
        let address = api.trim_start_matches("http://");
        let mut request = format!("ws://{address}/v1/sessions:stream{query}")
            .into_client_request()
            .unwrap();
        if let Some(key) = key {
            request
                .headers_mut()
                .insert("authorization", format!("Bearer {key}").parse().unwrap());
        }
        if let Some(description) = description {
            request
                .headers_mut()
                .insert("switchboard-server", description.parse().unwrap());
        }
        let socket = match in_time(
            "an upgrade",
            client_async(request, TcpStream::connect(address).await.unwrap()),
        )
        .await
        {
            Ok((socket, _)) => socket,
            Err(Error::Http(refusal)) => {
                let body = String::from_utf8_lossy(refusal.body().as_deref().unwrap_or_default())
                    .into_owned();
                return Err((refusal.status().as_u16(), body));
            }
            Err(error) => panic!("{error}"),
        };
        let mut stream = Self {
            socket,
            unread: [].into(),
            rest: [].into(),
            arrays: None,
            options: json!({}),
            last_id: 0,
            session: String::new(),
        };
        stream.frame("hello").await;
        Ok(stream)
    }

    pub async fn open(cluster: &Cluster, gateway: &str) -> Self {
        Self::try_open(&cluster.gateway(gateway).api(), cluster.http.key())
            .await
            .unwrap()
    }

    /// Opens a stream, and attaches a new session of the process `name`.
    pub async fn start(cluster: &Cluster, gateway: &str, name: &str) -> Self {
        Self::open(cluster, gateway)
            .await
            .attached(name, 1, None)
            .await
    }

    /// Attaches the session of this stream of the process `name` at a gateway.
    pub async fn moved(
        &self,
        cluster: &Cluster,
        gateway: &str,
        (name, number): (&str, u64),
    ) -> Self {
        let next = Self::open(cluster, gateway)
            .await
            .attached(name, number, Some(&self.session))
            .await;
        assert_eq!(next.session, self.session);
        next
    }

    pub async fn attached(mut self, name: &str, number: u64, session: Option<&str>) -> Self {
        let (status, body) = self.attach(name, number, session).await;
        assert_eq!(status, 200, "{body}");
        self.session = body["session"].as_str().unwrap().to_owned();
        self.sync(json!({})).await;
        self
    }

    pub async fn attach(&mut self, name: &str, number: u64, session: Option<&str>) -> (u64, Value) {
        let url = format!("wss://{name}.example/");
        let mut body = json!({ "gateway": name, "nonce": name, "attachment": number, "session": session, "lease_ms": 60_000, "url": url, "kinds": true });
        if self.arrays.is_some() {
            body["arrays"] = json!(true);
        }
        for (field, value) in self.options.as_object().unwrap() {
            body[field] = value.clone();
        }
        self.request("attach", body).await
    }

    pub fn local_address(&self) -> String {
        self.socket.get_ref().local_addr().unwrap().to_string()
    }

    /// Sends a `sync` until it has results, and returns its response.
    pub async fn sync(&mut self, body: Value) -> Value {
        let synced = async {
            loop {
                let (status, answer) = self.request("sync", body.clone()).await;
                assert_eq!(status, 200, "{answer}");
                if answer["error"]["temporary"] != true {
                    return answer;
                }
            }
        };
        in_time("results", synced).await
    }

    /// Registers users from the serial 1 on, and joins topics, as the first batch of the session.
    pub async fn register(&mut self, users: &[&str], topics: &[&str]) -> Vec<Value> {
        let register = |(serial, user)| json!({ "op": "register", "serial": serial, "user": user });
        let joins = topics
            .iter()
            .map(|topic| json!({ "op": "join", "topics": [topic] }));
        let ops: Vec<_> = (1..).zip(users).map(register).chain(joins).collect();
        let answer = self.sync(json!({ "seq": 1, "ops": ops })).await;
        let results = answer["results"].as_array().unwrap();
        assert!(
            results.iter().all(|result| result["ok"] == true),
            "{answer}"
        );
        results[..users.len()]
            .iter()
            .map(|result| result["connection"].clone())
            .collect()
    }

    /// Sends a request, and returns its id.
    pub async fn begin(&mut self, kind: &str, body: Value) -> u64 {
        assert!(self.try_begin(kind, body).await, "the stream is closed");
        self.last_id
    }

    /// Sends pushes in one message, and returns their ids.
    pub async fn push_together(&mut self, bodies: impl IntoIterator<Item = Value>) -> Vec<u64> {
        let push = |body| json!({ "type": "push", "body": body });
        self.send_together(bodies.into_iter().map(push).collect())
            .await
    }

    /// Gives frames their ids, and sends them in one message. Returns the ids.
    pub async fn send_together(&mut self, mut frames: Vec<Value>) -> Vec<u64> {
        let first = self.last_id + 1;
        for frame in &mut frames {
            self.last_id += 1;
            frame["id"] = json!(self.last_id);
        }

        self.send(Message::text(json!(frames).to_string())).await;
        (first..=self.last_id).collect()
    }

    /// Sends a request. Returns whether the socket has taken it.
    pub async fn try_begin(&mut self, kind: &str, body: Value) -> bool {
        self.last_id += 1;
        let request = json!({ "type": kind, "id": self.last_id, "body": body });
        self.socket
            .send(Message::text(request.to_string()))
            .await
            .is_ok()
    }

    /// Sends a request, and returns the status and the body of its response.
    pub async fn request(&mut self, kind: &str, body: Value) -> (u64, Value) {
        let id = self.begin(kind, body).await;
        loop {
            let mut frame = self
                .read()
                .await
                .unwrap_or_else(|code| panic!("closed with {code:?}"));
            if frame["type"] == "response" && frame["re"] == id {
                return (frame["status"].as_u64().unwrap(), frame["body"].take());
            }
            self.unread.push_back(frame);
        }
    }

    pub async fn send(&mut self, message: Message) {
        self.socket.send(message).await.unwrap();
    }

    /// Next frame other than a heartbeat.
    pub async fn next_frame(&mut self) -> Value {
        match self.unread.pop_front() {
            Some(frame) => frame,
            None => self
                .read()
                .await
                .unwrap_or_else(|code| panic!("closed with {code:?} instead of a frame")),
        }
    }

    /// Next frame other than a heartbeat, which must have this type.
    pub async fn frame(&mut self, kind: &str) -> Value {
        let frame = self.next_frame().await;
        assert_eq!(frame["type"], kind, "{frame}");
        frame
    }

    /// Like [`Self::take`], for a process whose former streams are closed.
    pub async fn take_push(&mut self) -> Value {
        let frame = self.next_frame().await;
        if frame["type"] != "cutover" {
            self.unread.push_front(frame);
        }
        self.take().await
    }

    pub async fn answer(&mut self, frame: &Value, body: Value) {
        self.send(Message::text(
            json!({ "type": "result", "re": frame["seq"], "body": body }).to_string(),
        ))
        .await;
    }

    /// Acknowledges a frame without a result.
    pub async fn acknowledge(&mut self, frame: &Value) {
        let ack = json!({ "type": "ack", "seq": frame["seq"] });
        self.send(Message::text(ack.to_string())).await;
    }

    /// Answers queries for members, from this one on, until a gateway waits for a change of this
    /// version. Returns that query, which is acknowledged, so that the process does not stall.
    pub async fn report_members(
        &mut self,
        mut query: Value,
        members: &[Value],
        version: u64,
    ) -> Value {
        while query["body"]["known"] != version {
            let body = json!({ "members": members, "more": false, "count": members.len(), "version": version });
            self.answer(&query, body).await;
            query = self.frame("query").await;
        }
        self.acknowledge(&query).await;
        query
    }

    /// Reads the next delivery, reports it as written, and returns its body.
    pub async fn take(&mut self) -> Value {
        let mut frame = self.frame("deliver").await;
        let connections = frame["body"]["connections"]
            .as_array()
            .into_iter()
            .flatten();
        let results: Vec<_> = connections
            .map(|id| json!({ "connection": id, "status": "written" }))
            .collect();
        self.answer(&frame, json!({ "results": results, "delivered": 1 }))
            .await;
        frame["body"].take()
    }

    /// Reads a frame, and acknowledges it without a result. Returns whether the stream is open.
    pub async fn acknowledge_next(&mut self) -> bool {
        let Ok(frame) = self.read().await else {
            return false;
        };
        let ack = json!({ "type": "ack", "seq": frame["seq"].as_u64().unwrap_or(0) });
        self.socket
            .send(Message::text(ack.to_string()))
            .await
            .is_ok()
    }

    /// Ends the connection as the exit of a process with unread frames does.
    pub fn reset(self) {
        let socket = self.socket.get_ref();
        // This sends the bytes that wait for an acknowledgement.
        socket.set_nodelay(true).unwrap();
        socket.set_zero_linger().unwrap();
    }

    /// Closes the stream with a close frame.
    pub async fn close(mut self) {
        // The carrier may have closed it first.
        let _ = self.socket.close(None).await;
        self.closed().await;
    }

    /// Reads up to the close frame, and returns its code.
    pub async fn closed(&mut self) -> Option<u16> {
        self.rest().await.1
    }

    /// Reads up to the close frame, and returns the frames before it and its code.
    pub async fn rest(&mut self) -> (Vec<Value>, Option<u16>) {
        let mut frames = Vec::new();
        loop {
            match self.read().await {
                Ok(frame) => frames.push(frame),
                Err(code) => return (frames, code),
            }
        }
    }

    /// Next frame, or the close code. A binary payload is the field `bytes` of the body.
    async fn read(&mut self) -> Result<Value, Option<u16>> {
        let next = async {
            loop {
                if let Some(frame) = self.rest.pop_front() {
                    if frame["type"] == "heartbeat" {
                        continue;
                    }
                    return Ok(frame);
                }
                self.rest = match self.socket.next().await {
                    Some(Ok(Message::Text(text))) if text.starts_with('[') => {
                        self.arrays
                            .as_mut()
                            .expect("the process takes arrays")
                            .push(text.len());
                        serde_json::from_str(&text).unwrap()
                    }
                    Some(Ok(Message::Text(text))) => [serde_json::from_str(&text).unwrap()].into(),
                    Some(Ok(Message::Binary(bytes))) => {
                        let (length, rest) = bytes.split_first_chunk().unwrap();
                        let (json, payload) = rest.split_at(u32::from_be_bytes(*length) as usize);
                        let mut frame: Value = serde_json::from_slice(json).unwrap();
                        frame["body"]["bytes"] = json!(payload);
                        [frame].into()
                    }
                    Some(Ok(Message::Close(frame))) => {
                        return Err(frame.map(|frame| frame.code.into()));
                    }
                    _ => return Err(None),
                };
            }
        };
        in_time("a frame", next).await
    }
}
