//! Link on which everything from the server arrives late, and which can cut a process off.

use std::sync::Mutex;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// Bytes of a connection within which a process names itself.
const START_BYTES: usize = 64;

/// Listener that passes connections on. Dropping it ends them.
pub struct LaggingLink {
    pub address: String,
    /// Text in the first bytes of the connections that are cut off.
    cut_off: watch::Sender<Option<&'static str>>,
    hangs: mpsc::UnboundedSender<usize>,
    _tasks: JoinSet<()>,
}

impl LaggingLink {
    pub async fn to(server: String, lag: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, mut tasks) = (listener.local_addr().unwrap().to_string(), JoinSet::new());
        let cut_off = watch::Sender::new(None);
        let holding = cut_off.subscribe();
        let (hangs, mut ordered_hangs) = mpsc::unbounded_channel();
        tasks.spawn(async move {
            let mut links = JoinSet::new();
            let mut hangs_left = 0;
            let mut hanging = Vec::new();
            loop {
                let accepted = tokio::select! {
                    accepted = listener.accept() => accepted,
                    Some(count) = ordered_hangs.recv() => {
                        hangs_left = count;
                        links.abort_all();
                        continue;
                    }
                };
                let Ok((client, _)) = accepted else { return };

                if hangs_left > 0 {
                    hangs_left -= 1;
                    hanging.push(client);
                } else if let Ok(server) = TcpStream::connect(&server).await {
                    links.spawn(pass_on(client, server, lag, holding.clone()));
                }
            }
        });
        Self {
            address,
            cut_off,
            hangs,
            _tasks: tasks,
        }
    }

    /// Keeps the bytes of the connections that name this process at their start, as TCP does during
    /// a partition. The empty name stands for all connections.
    pub fn cut_off(&self, name: &'static str) {
        self.cut_off.send_replace(Some(name));
    }

    /// Closes the open connections, and leaves the next `count` without an answer, as a balancer
    /// before a frozen gateway may.
    pub fn hang(&self, count: usize) {
        self.hangs.send(count).unwrap();
    }

    /// Lets all bytes go on.
    pub fn heal(&self) {
        self.cut_off.send_replace(None);
    }
}

async fn pass_on(
    mut client: TcpStream,
    mut server: TcpStream,
    lag: Duration,
    holding: watch::Receiver<Option<&str>>,
) {
    let start = Mutex::new(String::new());
    let is_released = async || {
        let is_free =
            |name: &Option<&str>| name.is_none_or(|name| !start.lock().unwrap().contains(name));
        holding.clone().wait_for(is_free).await.is_ok()
    };

    for stream in [&client, &server] {
        stream.set_nodelay(true).unwrap();
    }
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), server.split());
    let (on_the_way, mut arrivals) = mpsc::unbounded_channel();
    let receive = async {
        let mut piece = vec![0; 16 << 10];
        while let Ok(read @ 1..) = from_server.read(&mut piece).await {
            on_the_way
                .send((Instant::now() + lag, piece[..read].to_vec()))
                .unwrap();
        }
    };
    let send = async {
        while let Some((due, piece)) = arrivals.recv().await {
            sleep_until(due).await;
            if !is_released().await || to_client.write_all(&piece).await.is_err() {
                return;
            }
        }
    };
    let request = async {
        let mut piece = vec![0; 16 << 10];
        while let Ok(read @ 1..) = from_client.read(&mut piece).await {
            if start.lock().unwrap().len() < START_BYTES {
                start
                    .lock()
                    .unwrap()
                    .push_str(&String::from_utf8_lossy(&piece[..read]));
            }
            if !is_released().await || to_server.write_all(&piece[..read]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = receive => {}
        () = send => {}
        () = request => {}
    }
}
