//! Network between clients and gateways that can fail, also without notice.

use std::pin::pin;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Treatment of connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    Working,
    /// New connections are closed, and present ones work.
    Refusing,
    /// Connections are reset.
    Resetting,
    /// No data passes. It arrives afterwards, as TCP repeats dropped packets.
    Dropping,
}

/// TCP proxies, one for each gateway.
pub struct Network {
    addresses: Vec<String>,
    cuts: watch::Sender<()>,
    condition: watch::Sender<Condition>,
    _proxies: JoinSet<()>,
}

impl Network {
    pub async fn start(gateways: impl Iterator<Item = &str>) -> Self {
        let (cuts, _) = watch::channel(());
        let (condition, _) = watch::channel(Condition::Working);
        let (mut addresses, mut proxies) = (Vec::new(), JoinSet::new());
        for gateway in gateways {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push(listener.local_addr().unwrap().to_string());
            proxies.spawn(forward(
                listener,
                gateway.to_owned(),
                cuts.clone(),
                condition.subscribe(),
            ));
        }
        Self {
            addresses,
            cuts,
            condition,
            _proxies: proxies,
        }
    }

    /// WebSocket URLs of the proxies.
    pub fn urls(&self) -> Vec<String> {
        self.addresses
            .iter()
            .map(|address| format!("ws://{address}/ws"))
            .collect()
    }

    /// Stops forwarding on all present connections, and leaves them open. New ones work.
    pub fn cut(&self) {
        self.cuts.send_replace(());
    }

    pub fn set(&self, condition: Condition) {
        self.condition.send_replace(condition);
    }
}

async fn forward(
    listener: TcpListener,
    gateway: String,
    cuts: watch::Sender<()>,
    condition: watch::Receiver<Condition>,
) {
    let mut connections = JoinSet::new();
    while let Ok((mut client, _)) = listener.accept().await {
        if *condition.borrow() == Condition::Refusing {
            continue;
        }

        let (gateway, mut cut, condition) = (gateway.clone(), cuts.subscribe(), condition.clone());
        connections.spawn(async move {
            // A killed gateway refuses the connection, and so does the proxy.
            let Ok(mut server) = TcpStream::connect(gateway).await else {
                return;
            };
            tokio::select! {
                () = relay(&mut client, &mut server, condition) => {}
                _ = cut.changed() => std::future::pending().await,
            }
        });
    }
}

async fn relay(
    client: &mut TcpStream,
    server: &mut TcpStream,
    mut condition: watch::Receiver<Condition>,
) {
    for socket in [&client, &server] {
        let _ = socket.set_nodelay(true);
    }
    {
        let mut copy = pin!(copy_bidirectional(client, server));
        loop {
            let now = *condition.borrow_and_update();
            if now == Condition::Resetting {
                break;
            }
            tokio::select! {
                _ = &mut copy, if now != Condition::Dropping => return,
                changed = condition.changed() => if changed.is_err() { return },
            }
        }
    }
    for socket in [client, server] {
        let _ = socket.set_zero_linger();
    }
}
