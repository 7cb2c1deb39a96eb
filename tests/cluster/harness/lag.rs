//! Link on which everything from the server arrives late.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// Listener that passes connections on. Dropping it ends them.
pub struct LaggingLink {
    pub address: String,
    _tasks: JoinSet<()>,
}

impl LaggingLink {
    pub async fn to(server: String, lag: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, mut tasks) = (listener.local_addr().unwrap().to_string(), JoinSet::new());
        tasks.spawn(async move {
            let mut links = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                links.spawn(pass_on(client, TcpStream::connect(&server).await.unwrap(), lag));
            }
        });
        Self { address, _tasks: tasks }
    }
}

async fn pass_on(mut client: TcpStream, mut server: TcpStream, lag: Duration) {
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
    tokio::select! {
        () = receive => {}
        () = send => {}
        _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
    }
}
