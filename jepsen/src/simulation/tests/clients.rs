//! Requests and WebSockets of scenarios.

use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use switchboard_runtime::net;
use tokio::task::JoinHandle;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::{Error, Message};

use super::script::{Process, Script};
use crate::sockets::{Socket, request};

/// Response of an HTTP API.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    /// `null` unless the body is JSON.
    pub(super) body: Value,
    /// The whole response.
    text: String,
}

impl Answer {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.text
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}

async fn exchange(api: String, method: &'static str, path: String, body: String) -> Answer {
    let stream = net::connect(&api).await.unwrap();
    let text = request(stream, method, &path, &body).await.unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    Answer {
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        body: serde_json::from_str(body).unwrap_or_default(),
        text,
    }
}

/// Client with a WebSocket, which reads only when the scenario waits for a frame.
pub(super) struct Client {
    socket: Socket,
    /// `null` until the welcome has been read.
    pub(super) welcome: Value,
}

impl Client {
    /// Next frame other than a ping.
    pub(super) async fn next(&mut self) -> Value {
        loop {
            let message = self.socket.next().await.unwrap().unwrap();
            let frame = match message {
                Message::Text(text) => serde_json::from_str(&text).unwrap(),
                Message::Close(close) => {
                    json!({ "type": "close", "code": u16::from(close.unwrap().code) })
                }
                _ => continue,
            };
            if frame["type"] != "ping" {
                return frame;
            }
        }
    }

    pub(super) fn id(&self) -> &Value {
        &self.welcome["connection"]
    }
}

impl Script {
    #[track_caller]
    pub(super) fn request(
        &mut self,
        at: Process,
        method: &'static str,
        path: &str,
        body: String,
    ) -> Answer {
        self.finish(
            path,
            exchange(self.api_address(at), method, path.to_owned(), body),
        )
    }

    #[track_caller]
    pub(super) fn get(&mut self, at: Process, path: &str) -> Answer {
        self.request(at, "GET", path, String::new())
    }

    #[track_caller]
    pub(super) fn post(&mut self, at: Process, path: &str, body: &Value) -> Answer {
        self.request(at, "POST", path, body.to_string())
    }

    /// Posts a request without waiting for its answer.
    pub(super) fn begin_post(&self, at: Process, path: String, body: &Value) -> JoinHandle<Answer> {
        self.begin(exchange(
            self.api_address(at),
            "POST",
            path,
            body.to_string(),
        ))
    }

    /// Value of a metric in one process, summed over its labels.
    pub(super) fn metric(&mut self, at: Process, name: &str) -> f64 {
        self.labelled_metric(at, name, "")
    }

    /// Sum of the series of a metric that contain this label.
    pub(super) fn labelled_metric(&mut self, at: Process, name: &str, label: &str) -> f64 {
        let metrics = self.get(at, "/metrics").text;
        metrics
            .lines()
            .filter_map(|line| line.strip_prefix(name))
            .filter(|rest| rest.starts_with([' ', '{']) && rest.contains(label))
            .map(|rest| rest.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum()
    }

    /// Ids of the connections that a process shows for a user.
    #[track_caller]
    pub(super) fn connections(&mut self, at: Process, user: &str) -> Vec<Value> {
        let found = self.get(at, &format!("/v1/users/{user}"));
        assert_eq!(found.status, 200, "{found:?}");

        let connections = found.body["connections"].as_array().unwrap();
        connections
            .iter()
            .map(|connection| connection["id"].clone())
            .collect()
    }

    /// Asserts that a push through a process is delivered, and is the next frame of the client.
    #[track_caller]
    pub(super) fn assert_reached(&mut self, through: Process, user: &str, client: &mut Client) {
        let pushed = self.post(
            through,
            &format!("/v1/users/{user}/push"),
            &json!({ "data": "reached" }),
        );
        assert_eq!(pushed.body["outcome"], "delivered", "{pushed:?}");
        assert_eq!(self.frame(client, "push")["data"], "reached");
    }

    /// Opens a WebSocket. The error contains the response of a refusal.
    pub(super) fn try_open(&mut self, gateway: Process, query: &str) -> Result<Client, Box<Error>> {
        let address = self.client_address(gateway);
        let (socket, _) = self.finish("an upgrade", async {
            let stream = net::connect(&address).await.unwrap();
            client_async(format!("ws://{address}/ws?{query}"), stream)
                .await
                .map_err(Box::new)
        })?;
        Ok(Client {
            socket,
            welcome: Value::Null,
        })
    }

    #[track_caller]
    pub(super) fn open(&mut self, gateway: Process, query: &str) -> Client {
        self.try_open(gateway, query).unwrap()
    }

    /// Opens a WebSocket, and waits for its welcome.
    #[track_caller]
    pub(super) fn connect(&mut self, gateway: Process, query: &str) -> Client {
        let mut client = self.open(gateway, query);
        self.welcome(&mut client);
        client
    }

    #[track_caller]
    pub(super) fn welcome(&mut self, client: &mut Client) {
        client.welcome = self.frame(client, "welcome");
    }

    /// Next frame other than a ping, which must have this type.
    #[track_caller]
    pub(super) fn frame(&mut self, client: &mut Client, kind: &str) -> Value {
        let frame = self.finish(kind, client.next());
        assert_eq!(frame["type"], kind, "{frame}");
        frame
    }

    /// Expects a goodbye and a close frame, both with this code, and returns the goodbye.
    #[track_caller]
    pub(super) fn expect_close(&mut self, client: &mut Client, code: u16) -> Value {
        let goodbye = self.frame(client, "goodbye");
        assert_eq!(goodbye["code"], code, "{goodbye}");
        assert_eq!(self.frame(client, "close")["code"], code);
        goodbye
    }

    pub(super) fn send(&mut self, client: &mut Client, frame: &Value) {
        let sending = client.socket.send(Message::text(frame.to_string()));
        self.finish("a frame is sent", sending).unwrap();
    }
}
