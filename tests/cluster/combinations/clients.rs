//! Clients of all protocols behind one interface.

use serde_json::json;
use switchboard_test_kit::{PusherSocket, SocketEvent};

use super::Case;
use crate::harness::{Cluster, Events, GoimClient, Socket, goim_frame, in_time};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Native,
    /// Our protocol on an event stream that only receives.
    SseOneWay,
    /// The same with posts.
    SseTwoWay,
    Pusher,
    AnonymousPusher,
    GoimTcp,
    GoimWeb,
}

impl Protocol {
    pub const ALL: [Self; 7] = [
        Self::Native,
        Self::SseOneWay,
        Self::SseTwoWay,
        Self::Pusher,
        Self::AnonymousPusher,
        Self::GoimTcp,
        Self::GoimWeb,
    ];

    /// Whether the protocol has clients in a created app, or in the default one.
    pub fn exists_in(self, is_created_app: bool) -> bool {
        match self {
            Self::Native | Self::SseOneWay | Self::SseTwoWay => true,
            Self::Pusher | Self::AnonymousPusher => is_created_app,
            Self::GoimTcp | Self::GoimWeb => !is_created_app,
        }
    }

    /// Whether a client gets the topics that a service subscribes it to. pusher-js drops the events
    /// of channels that it has not asked for.
    pub fn is_subscribed_by_services(self) -> bool {
        !matches!(self, Self::Pusher | Self::AnonymousPusher)
    }
}

pub enum Client {
    Native(Socket),
    Sse(Box<Events>),
    Pusher(PusherSocket),
    Goim(GoimClient),
}

impl Client {
    /// Connects as the user of a case, subscribed to its topic. The error is the refusal.
    pub async fn connect(cluster: &Cluster, case: &Case) -> Result<Self, String> {
        let (gateway, user, topic) = (cluster.gateway(case.gateway), case.name, case.topic());
        match case.protocol {
            Protocol::Native => {
                let path = format!(
                    "/ws?user={user}&device=web&app={}&topics={topic}",
                    case.app().id
                );
                let mut socket = Socket::open(gateway, &path).await;
                let first = socket.next().await.unwrap();
                if first["type"] == "welcome" {
                    Ok(Self::Native(socket))
                } else {
                    Err(first.to_string())
                }
            }
            Protocol::SseOneWay | Protocol::SseTwoWay => {
                let (app, posts) = (case.app().id, case.protocol == Protocol::SseTwoWay);
                let query = format!("user={user}&device=web&app={app}&topics={topic}&post={posts}");
                let mut events = Box::new(Events::open(gateway, &query).await);
                let first = events.next().await.unwrap();
                if first["type"] == "welcome" {
                    Ok(Self::Sse(events))
                } else {
                    Err(first.to_string())
                }
            }
            Protocol::Pusher | Protocol::AnonymousPusher => {
                let mut socket =
                    PusherSocket::connect(gateway.address("clients"), case.app()).await?;
                socket.subscribe(&topic, None).await?;
                if case.protocol == Protocol::Pusher {
                    socket.sign_in(user).await?;
                }
                Ok(Self::Pusher(socket))
            }
            Protocol::GoimTcp | Protocol::GoimWeb => {
                let is_web = case.protocol == Protocol::GoimWeb;
                let mut client = if is_web {
                    GoimClient::web(gateway, "").await
                } else {
                    GoimClient::tcp(gateway).await
                };
                let body = json!({ "mid": user.parse::<u64>().unwrap(), "room_id": topic });
                client
                    .send(&goim_frame(7, 1, body.to_string().as_bytes()))
                    .await;
                client
                    .next()
                    .await
                    .map(|_| Self::Goim(client))
                    .ok_or_else(|| String::from("closed"))
            }
        }
    }

    /// Next frame as text; `None` at the end of the connection. Answers pings.
    pub async fn next(&mut self) -> Option<String> {
        match self {
            Self::Native(socket) => in_time("a frame", socket.next_or_end())
                .await
                .map(|frame| frame.to_string()),
            Self::Sse(events) => events.next().await.map(|frame| frame.to_string()),
            Self::Pusher(socket) => match in_time("an event", socket.event()).await {
                SocketEvent::Frame(frame) => Some(frame.to_string()),
                SocketEvent::Closed(_) => None,
            },
            Self::Goim(client) => client
                .next()
                .await
                .map(|frame| String::from_utf8_lossy(&frame).into_owned()),
        }
    }
}
