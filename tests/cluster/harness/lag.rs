//! Link on which everything from the server arrives late, and which can hold up requests.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// Listener that passes connections on. Dropping it ends them.
pub struct LaggingLink {
    pub address: String,
    is_holding: watch::Sender<bool>,
    _tasks: JoinSet<()>,
}

impl LaggingLink {
    pub async fn to(server: String, lag: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, mut tasks) = (listener.local_addr().unwrap().to_string(), JoinSet::new());
        let (is_holding, holding) = watch::channel(false);
        tasks.spawn(async move {
            let mut links = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                links.spawn(pass_on(client, TcpStream::connect(&server).await.unwrap(), lag, holding.clone()));
            }
        });
        Self { address, is_holding, _tasks: tasks }
    }

    /// Keeps the bytes of clients, as TCP does during a partition, or lets them go on.
    pub fn hold_requests(&self, is_holding: bool) {
        self.is_holding.send_replace(is_holding);
    }
}

async fn pass_on(mut client: TcpStream, mut server: TcpStream, lag: Duration, mut holding: watch::Receiver<bool>) {
    [&client, &server].into_iter().for_each(|stream| stream.set_nodelay(true).unwrap());
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) = (client.split(), server.split());
    let (on_the_way, mut arrivals) = mpsc::unbounded_channel();
    let receive = async {
        let mut piece = vec![0; 16 << 10];
        while let Ok(read @ 1..) = from_server.read(&mut piece).await {
            on_the_way.send((Instant::now() + lag, piece[..read].to_vec())).unwrap();
        }
    };
    let send = async {
        while let Some((due, piece)) = arrivals.recv().await {
            sleep_until(due).await;
            if to_client.write_all(&piece).await.is_err() {
                return;
            }
        }
    };
    let request = async {
        let mut piece = vec![0; 16 << 10];
        while let Ok(read @ 1..) = from_client.read(&mut piece).await {
            let is_released = holding.wait_for(|is_holding| !is_holding).await.is_ok();
            if !is_released || to_server.write_all(&piece[..read]).await.is_err() {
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
