//! Clients of all protocols. Each connects, is looked up at every process, and gets a push through
//! another gateway.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{PusherSocket, Socket, SocketEvent};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Error as UpgradeError;

use super::operator::{ANSWER_WITHIN, Operator, until};
pub(super) use crate::check::lifetime::Protocol;
use crate::check::lifetime::{VISIT, Visit};
use crate::history::Outcome;
use crate::run::cluster::Host;

/// Maximum time for one attempt of a visit.
const VISIT_WITHIN: Duration = Duration::from_secs(45);

/// Wait for a push whose delivery nobody has confirmed.
const UNCONFIRMED_WITHIN: Duration = Duration::from_secs(5);

/// Operations of goim: authentication, its answer, and the pushes of this workload.
const GOIM_AUTH: u32 = 7;
const GOIM_ACCEPTED: u32 = 8;
const GOIM_PUSH: u32 = 1000;

/// Length of the head of a goim frame, in bytes.
const GOIM_HEAD: u16 = 16;

type Tls = tokio_rustls::client::TlsStream<TcpStream>;

enum Connection {
    Native(Socket<Tls>),
    Goim(Tls),
    Pusher(PusherSocket<Tls>),
}

/// Connected client of a user who was never seen before.
pub(super) struct Visitor {
    protocol: Protocol,
    /// A number, as goim demands.
    user: String,
    gateway: String,
    /// Process that takes the pushes to this client.
    pub(super) sender: String,
    connection: Connection,
}

impl Protocol {
    /// Gateway for a client of this protocol. Each lasting gateway gets some.
    pub(super) fn gateway<'a>(self, operator: &'a Operator<'_>) -> &'a Host {
        match self {
            Self::Native => &operator.cluster.addresses().gateways[0],
            Self::NativeOfApp | Self::Pusher => &operator.cluster.addresses().gateways[1],
            Self::Goim => {
                operator
                    .cluster
                    .goim_gateway()
                    .expect("the plan secures the cluster")
                    .0
            }
        }
    }
}

/// Visits the cluster with all protocols after the `stage`-th stage. A visit that was refused or
/// not answered is repeated. Returns whether all visits were answered.
pub(super) async fn visit_all(operator: &Operator<'_>, stage: usize) -> bool {
    let visits = Protocol::ALL.map(async |protocol| {
        let mut client = operator.recorder.client();
        let asked = json!({ "stage": stage, "protocol": protocol });
        until(async || {
            let visiting = async {
                visit(operator, protocol)
                    .await
                    .map_or_else(Outcome::Fail, |visit| Outcome::Ok(json!(visit)))
            };
            match client
                .perform(
                    (VISIT, &format!("{protocol:?}")),
                    asked.clone(),
                    VISIT_WITHIN,
                    visiting,
                )
                .await
            {
                Outcome::Ok(_) => Ok(()),
                Outcome::Fail(why) | Outcome::Info(why) => Err(why),
            }
        })
        .await
    });
    join_all(visits).await.iter().all(Result::is_ok)
}

async fn visit(operator: &Operator<'_>, protocol: Protocol) -> Result<Visit, String> {
    let mut visitor = Visitor::connect(operator, protocol, protocol.gateway(operator)).await?;
    let found = visitor.look_up(operator).await?;
    let visit = visitor.get_push(operator, found).await?;
    visitor.leave().await;
    Ok(visit)
}

async fn encrypted(operator: &Operator<'_>, host: &Host, address: &str) -> Result<Tls, String> {
    operator
        .credentials()
        .tls()
        .connect(address, &host.ip)
        .await
        .map_err(|error| format!("{address}: {error}"))
}

/// Creates a token with the secret in this file. `more` are further flags of the command.
pub(super) async fn mint(
    operator: &Operator<'_>,
    user: &str,
    secret: &str,
    more: &[&str],
) -> Result<String, String> {
    operator
        .cluster
        .command(
            &[
                &["token", "mint", "--user", user, "--secret-file", secret],
                more,
            ]
            .concat(),
        )
        .await
}

/// Opens a WebSocket of the native protocol, and waits for the welcome.
pub(super) async fn welcomed(
    operator: &Operator<'_>,
    host: &Host,
    path: &str,
) -> Result<Socket<Tls>, String> {
    let socket = Socket::upgrade(
        encrypted(operator, host, &host.clients).await?,
        &host.clients,
        path,
        &[],
    )
    .await;
    let mut socket = socket.map_err(|error| format!("{}: {error}", host.name))?;
    match socket.event().await {
        SocketEvent::Frame(frame) if frame["type"] == "welcome" => Ok(socket),
        other => Err(format!("{} sent {other:?} instead of a welcome", host.name)),
    }
}

/// Checks that a token of a secret that was taken out of use is refused.
pub(super) async fn expect_refusal(operator: &Operator<'_>, secret: &str) -> Result<(), String> {
    let host = Protocol::Native.gateway(operator);
    let path = format!("/ws?token={}", mint(operator, "late", secret, &[]).await?);
    until(async || {
        match Socket::upgrade(
            encrypted(operator, host, &host.clients).await?,
            &host.clients,
            &path,
            &[],
        )
        .await
        {
            Err(UpgradeError::Http(answer)) if answer.status() == 401 => Ok(()),
            other => Err(format!(
                "a token of a retired secret is not refused: {:?}",
                other.map(drop)
            )),
        }
    })
    .await
}

impl Visitor {
    pub(super) async fn connect(
        operator: &Operator<'_>,
        protocol: Protocol,
        host: &Host,
    ) -> Result<Self, String> {
        let user = operator.number().to_string();
        let connection = timeout(
            ANSWER_WITHIN,
            Connection::open(operator, protocol, host, &user),
        )
        .await;
        let connection =
            connection.map_err(|_| format!("{} admits no client in time", host.name))??;
        let gateways = &operator.cluster.addresses().gateways;
        let next = gateways
            .iter()
            .position(|known| known.name == host.name)
            .map_or(0, |at| (at + 1) % gateways.len());
        Ok(Self {
            protocol,
            user,
            gateway: host.name.clone(),
            sender: gateways[next].name.clone(),
            connection,
        })
    }

    /// Query that selects the app of the user.
    fn app_query(&self, operator: &Operator<'_>) -> String {
        match self.protocol {
            Protocol::Native | Protocol::Goim => String::new(),
            Protocol::NativeOfApp | Protocol::Pusher => format!("?app={}", operator.app.id),
        }
    }

    /// Gateways of the user's connections, according to each process.
    async fn look_up(
        &self,
        operator: &Operator<'_>,
    ) -> Result<BTreeMap<String, Vec<String>>, String> {
        let path = format!("/v1/users/{}{}", self.user, self.app_query(operator));
        let lookups = operator.cluster.names().into_iter().map(async |name| {
            let user = operator
                .ask(&name, Method::GET, &path, &Value::Null)
                .await?;
            let connections = user["connections"].as_array().into_iter().flatten();
            let gateways = connections.map(|connection| {
                connection["gateway"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned()
            });
            Ok::<_, String>((name, gateways.collect()))
        });
        Ok(try_join_all(lookups).await?.into_iter().collect())
    }

    /// Pushes in the way of the protocol's services, and waits for the message.
    async fn get_push(
        &mut self,
        operator: &Operator<'_>,
        found: BTreeMap<String, Vec<String>>,
    ) -> Result<Visit, String> {
        let (sent, user) = (format!("message to {}", self.user), &self.user);
        let (path, body) = match self.protocol {
            Protocol::Native | Protocol::NativeOfApp => (
                format!("/v1/users/{user}/push{}", self.app_query(operator)),
                json!({ "data": sent }),
            ),
            Protocol::Goim => (
                format!("/goim/push/mids?operation={GOIM_PUSH}&mids={user}&outcome=1"),
                json!(sent),
            ),
            Protocol::Pusher => {
                let event =
                    json!({ "name": "news", "channel": format!("presence-{user}"), "data": sent });
                (operator.app.signed_path("events", &event), event)
            }
        };
        let answer = operator
            .ask(&self.sender, Method::POST, &path, &body)
            .await?;
        let not_delivered = || {
            Err(format!(
                "{} answers a push with {answer}, and it does not arrive",
                self.sender
            ))
        };
        let is_confirmed = answer["delivered"] == 1 || answer["data"]["delivered"] == 1;
        // The protocol of Pusher confirms nothing, and drops an event if a gateway does not answer.
        if !is_confirmed && self.protocol != Protocol::Pusher {
            return not_delivered();
        }
        let within = if is_confirmed {
            ANSWER_WITHIN
        } else {
            UNCONFIRMED_WITHIN
        };
        let received = timeout(within, self.connection.next_push())
            .await
            .ok()
            .transpose()?;
        if !is_confirmed && received.is_none() {
            return not_delivered();
        }
        Ok(Visit {
            gateway: self.gateway.clone(),
            found,
            sender: self.sender.clone(),
            sent,
            received,
        })
    }

    /// Waits until every process finds the client, which then must get a push.
    pub(super) async fn expect_service(&mut self, operator: &Operator<'_>) -> Result<(), String> {
        let visit = until(async || match self.look_up(operator).await? {
            found
                if found
                    .values()
                    .all(|gateways| *gateways == [self.gateway.as_str()]) =>
            {
                self.get_push(operator, found).await
            }
            found => Err(format!(
                "a {:?} client of {} is found at {found:?}",
                self.protocol, self.gateway
            )),
        });
        visit.await?.fault().map_or(Ok(()), Err)
    }

    pub(super) async fn leave(self) {
        if let Connection::Native(socket) = self.connection {
            socket.close().await;
        }
    }
}

impl Connection {
    async fn open(
        operator: &Operator<'_>,
        protocol: Protocol,
        host: &Host,
        user: &str,
    ) -> Result<Self, String> {
        match protocol {
            Protocol::Native | Protocol::NativeOfApp => {
                let secret = operator
                    .credentials()
                    .token_secret(0)
                    .expect("a cluster begins with one");
                let app: &[&str] = if protocol == Protocol::Native {
                    &[]
                } else {
                    &["--app", operator.app.id]
                };
                let token = mint(operator, user, &secret, app).await?;
                welcomed(operator, host, &format!("/ws?token={token}"))
                    .await
                    .map(Self::Native)
            }
            Protocol::Goim => {
                let (_, address) = operator
                    .cluster
                    .goim_gateway()
                    .expect("the plan secures the cluster");
                let mut stream = encrypted(operator, host, &address).await?;
                let body = format!(r#"{{"mid":{user},"accepts":[{GOIM_PUSH}]}}"#);
                write_goim(&mut stream, GOIM_AUTH, &body)
                    .await
                    .map_err(|error| error.to_string())?;
                read_goim(&mut stream, GOIM_ACCEPTED).await?;
                Ok(Self::Goim(stream))
            }
            Protocol::Pusher => {
                let stream = encrypted(operator, host, &host.clients).await?;
                let mut socket = PusherSocket::upgrade(stream, &host.clients, operator.app).await?;
                socket.sign_in(user).await?;
                socket
                    .subscribe(&format!("presence-{user}"), Some(user))
                    .await?;
                Ok(Self::Pusher(socket))
            }
        }
    }

    /// Data of the next push.
    async fn next_push(&mut self) -> Result<Value, String> {
        loop {
            let event = match self {
                Self::Native(socket) => socket.event().await,
                Self::Pusher(socket) => socket.event().await,
                Self::Goim(stream) => {
                    return serde_json::from_slice(&read_goim(stream, GOIM_PUSH).await?)
                        .map_err(|e| e.to_string());
                }
            };
            match event {
                SocketEvent::Frame(mut frame)
                    if frame["type"] == "push" || frame["event"] == "news" =>
                {
                    return Ok(frame["data"].take());
                }
                SocketEvent::Frame(_) => {}
                SocketEvent::Closed(code) => {
                    return Err(format!("the socket was closed with {code:?}"));
                }
            }
        }
    }
}

/// Sends a frame of version 1 with the sequence number 1.
async fn write_goim(stream: &mut Tls, operation: u32, body: &str) -> std::io::Result<()> {
    let length = u32::from(GOIM_HEAD) + u32::try_from(body.len()).expect("the body is short");
    let head = [length, u32::from(GOIM_HEAD) << 16 | 1, operation, 1]
        .map(u32::to_be_bytes)
        .concat();
    stream.write_all(&[&head, body.as_bytes()].concat()).await?;
    stream.flush().await
}

/// Body of the next frame, which must have this operation.
async fn read_goim(stream: &mut Tls, operation: u32) -> Result<Vec<u8>, String> {
    let mut head = [0; 4];
    for word in &mut head {
        *word = stream
            .read_u32()
            .await
            .map_err(|error| format!("no frame of goim: {error}"))?;
    }
    let [length, _, found, _] = head;
    let length = u16::try_from(length)
        .ok()
        .and_then(|length| length.checked_sub(GOIM_HEAD));
    let length = length
        .filter(|_| found == operation)
        .ok_or_else(|| format!("an unexpected frame of goim: {head:?}"))?;
    let mut body = vec![0; length.into()];
    stream
        .read_exact(&mut body)
        .await
        .map_err(|error| format!("half a frame of goim: {error}"))?;
    Ok(body)
}
