//! Client and service of the Pusher protocol. No wait of a client has a time limit.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hmac::{Hmac, Mac};
use md5::{Digest, Md5};
use serde_json::{Value, json};
use sha2::Sha256;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_tungstenite::client_async_with_config;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;

use crate::http::{Answer, Client, Method, RequestError};
use crate::{Socket, SocketEvent};

/// Size of a client's read buffer. The default of 128 KiB is too large for thousands of clients.
const READ_BYTES: usize = 2048;

/// Credentials of an app.
#[derive(Debug, Clone, Copy)]
pub struct PusherApp {
    /// Id in the paths of requests.
    pub id: &'static str,
    /// Public key.
    pub key: &'static str,
    /// Secret for signatures.
    pub secret: &'static str,
}

impl PusherApp {
    /// Body of `POST /v1/apps` that creates the app.
    pub fn definition(&self) -> Value {
        json!({ "id": self.id, "key": self.key, "secret": self.secret })
    }

    fn sign(&self, text: &str) -> String {
        let mac = Hmac::<Sha256>::new_from_slice(self.secret.as_bytes())
            .expect("HMAC takes keys of any length");
        format!("{:x}", mac.chain_update(text).finalize().into_bytes())
    }

    /// Sends a signed `POST` to `address` (`host:port`), for a route of the app such as `events`.
    ///
    /// # Errors
    /// When no complete answer arrives in time.
    pub async fn post(
        &self,
        http: &Client,
        address: &str,
        route: &str,
        body: &Value,
        within: Duration,
    ) -> Result<Answer, RequestError> {
        let url = format!("http://{address}{}", self.signed_path(route, body));
        http.json(Method::POST, &url, &[], Some(body), within).await
    }

    /// Path and query of a signed `POST` with this body, for a route of the app such as `events`.
    pub fn signed_path(&self, route: &str, body: &Value) -> String {
        self.signed_path_of_text(route, &body.to_string())
    }

    /// Like [`Self::signed_path`], for a body that need not be JSON.
    pub fn signed_path_of_text(&self, route: &str, body: &str) -> String {
        self.signed("POST", route, &format!("&body_md5={:x}", Md5::digest(body)))
    }

    /// Like [`Self::signed_path`], for a `GET`.
    pub fn signed_read(&self, route: &str) -> String {
        self.signed("GET", route, "")
    }

    fn signed(&self, method: &str, route: &str, more: &str) -> String {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs();
        let path = format!("/apps/{}/{route}", self.id);
        let query = format!(
            "auth_key={}&auth_timestamp={now}&auth_version=1.0{more}",
            self.key
        );
        let signature = self.sign(&format!("{method}\n{path}\n{query}"));
        format!("{path}?{query}&auth_signature={signature}")
    }
}

/// Established connection of a client.
#[derive(Debug)]
pub struct PusherSocket<S = TcpStream> {
    socket: Socket<S>,
    app: PusherApp,
    id: String,
}

impl PusherSocket {
    /// Connects to `address` (`host:port`).
    ///
    /// # Errors
    /// The reason why no connection was established.
    pub async fn connect(address: &str, app: PusherApp) -> Result<Self, String> {
        Self::connect_on(
            TcpStream::connect(address)
                .await
                .map_err(|error| error.to_string())?,
            address,
            app,
        )
        .await
    }

    /// Like [`Self::connect`], on an open stream.
    ///
    /// # Errors
    /// The reason why no connection was established.
    pub async fn connect_on(tcp: TcpStream, address: &str, app: PusherApp) -> Result<Self, String> {
        tcp.set_nodelay(true).map_err(|error| error.to_string())?;
        Self::upgrade(tcp, address, app).await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> PusherSocket<S> {
    /// Connects on an open stream, such as one of a [`TlsClient`](crate::TlsClient).
    ///
    /// # Errors
    /// The reason why no connection was established.
    pub async fn upgrade(stream: S, address: &str, app: PusherApp) -> Result<Self, String> {
        let url = format!("ws://{address}/app/{}?protocol=7", app.key);
        let config = WebSocketConfig::default().read_buffer_size(READ_BYTES);
        let (stream, _) = client_async_with_config(url, stream, Some(config))
            .await
            .map_err(|error| error.to_string())?;
        let mut client = Self {
            socket: Socket { stream },
            app,
            id: String::new(),
        };
        let established = client.data_of_next("pusher:connection_established").await?;
        client.id = established["socket_id"]
            .as_str()
            .ok_or("no socket id")?
            .to_owned();
        Ok(client)
    }

    /// Signs in as a user.
    ///
    /// # Errors
    /// The event that came instead of the confirmation.
    pub async fn sign_in(&mut self, user: &str) -> Result<(), String> {
        let user_data = json!({ "id": user }).to_string();
        let signature = self.app.sign(&format!("{}::user::{user_data}", self.id));
        let data =
            json!({ "auth": format!("{}:{signature}", self.app.key), "user_data": user_data });
        self.send("pusher:signin", data).await;
        self.data_of_next("pusher:signin_success").await.map(drop)
    }

    /// Subscribes to a public or private channel, or as `member` to a presence channel. Returns the
    /// data of the confirmation.
    ///
    /// # Errors
    /// The event that came instead of the confirmation.
    pub async fn subscribe(
        &mut self,
        channel: &str,
        member: Option<&str>,
    ) -> Result<Value, String> {
        let mut data = json!({ "channel": channel });
        if let Some(user) = member {
            let member = json!({ "user_id": user, "user_info": {} }).to_string();
            let signature = self.app.sign(&format!("{}:{channel}:{member}", self.id));
            data["auth"] = json!(format!("{}:{signature}", self.app.key));
            data["channel_data"] = json!(member);
        } else if channel.starts_with("private-") {
            data["auth"] = json!(format!(
                "{}:{}",
                self.app.key,
                self.app.sign(&format!("{}:{channel}", self.id))
            ));
        }
        self.send("pusher:subscribe", data).await;
        self.data_of_next("pusher_internal:subscription_succeeded")
            .await
    }

    /// Sends an event. The next read reports a broken connection.
    pub async fn send(&mut self, event: &str, data: Value) {
        let _ = self
            .socket
            .send(&json!({ "event": event, "data": data }))
            .await;
    }

    /// Sends a client event to the other subscribers of a channel.
    pub async fn whisper(&mut self, channel: &str, event: &str, data: Value) {
        let _ = self
            .socket
            .send(&json!({ "event": event, "channel": channel, "data": data }))
            .await;
    }

    /// Waits for the next event, with its `data` parsed, and answers pings. Cancelling the call
    /// loses no frame.
    pub async fn event(&mut self) -> SocketEvent {
        loop {
            match self.socket.event().await {
                SocketEvent::Frame(frame) if frame["event"] == "pusher:ping" => {
                    self.send("pusher:pong", json!({})).await;
                }
                // The close frame follows, with the same code.
                SocketEvent::Frame(frame)
                    if frame["event"] == "pusher:error"
                        && frame["data"]["code"]
                            .as_u64()
                            .is_some_and(|code| code < 4300) => {}
                SocketEvent::Frame(mut frame) => {
                    if let Some(data) = frame["data"]
                        .as_str()
                        .and_then(|text| serde_json::from_str(text).ok())
                    {
                        frame["data"] = data;
                    }
                    return SocketEvent::Frame(frame);
                }
                closed @ SocketEvent::Closed(_) => return closed,
            }
        }
    }

    async fn data_of_next(&mut self, event: &str) -> Result<Value, String> {
        match self.event().await {
            SocketEvent::Frame(mut frame) if frame["event"] == event => Ok(frame["data"].take()),
            other => Err(format!("{other:?} came instead of {event}")),
        }
    }
}
