//! Resumes while the streams to the old gateway break, and the gateway keeps its session.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::come_back;
use super::failures::{detach, expect_no_loss};
use crate::harness::Cluster;

/// Way to `gw-1` that breaks a stream in place of an answer with some text.
#[derive(Default)]
struct Way {
    gateway: OnceLock<String>,
    text: OnceLock<&'static str>,
    /// Answers with that text that are still to be lost.
    losses: AtomicUsize,
}

impl Way {
    async fn pass_on(self: Arc<Self>, mut caller: TcpStream) {
        let Some(address) = self.gateway.get() else {
            return;
        };
        let Ok(mut gateway) = TcpStream::connect(address).await else {
            return;
        };
        let ((mut from_caller, mut to_caller), (mut from_gateway, mut to_gateway)) =
            (caller.split(), gateway.split());
        let answers = async {
            let mut piece = vec![0; 16 << 10];
            while let Ok(read @ 1..) = from_gateway.read(&mut piece).await {
                let has_text = self
                    .text
                    .get()
                    .is_some_and(|text| String::from_utf8_lossy(&piece[..read]).contains(text));
                let lose = || {
                    self.losses
                        .fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| {
                            left.checked_sub(1)
                        })
                };
                if has_text && lose().is_ok() || to_caller.write_all(&piece[..read]).await.is_err()
                {
                    return;
                }
            }
        };
        tokio::select! {
            () = answers => {}
            _ = tokio::io::copy(&mut from_caller, &mut to_gateway) => {}
        }
    }

    fn lose(&self, text: &'static str, answers: usize) {
        self.text.set(text).unwrap();
        self.losses.store(answers, Ordering::SeqCst);
    }
}

async fn start() -> (Cluster, Arc<Way>, JoinSet<()>) {
    let (listener, way) = (
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        Arc::new(Way::default()),
    );
    let (address, mut tasks, of_task) = (
        listener.local_addr().unwrap().to_string(),
        JoinSet::new(),
        Arc::clone(&way),
    );
    tasks.spawn(async move {
        let mut streams = JoinSet::new();
        while let Ok((caller, _)) = listener.accept().await {
            streams.spawn(Arc::clone(&of_task).pass_on(caller));
        }
    });
    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with("gw-1", &["--advertise-peer", &address])
        .await;
    way.gateway
        .set(format!("{}:7200", cluster.gateway_ip("gw-1")))
        .unwrap();
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    (cluster, way, tasks)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hand_over_whose_answer_is_lost_is_repeated() {
    let (cluster, way, _tasks) = start().await;
    let former = detach(&cluster, "ann").await;
    way.lose(r#""data":1"#, 2);
    expect_no_loss(come_back(&cluster, "gw-2", "ann", &former).await).await;
    assert_eq!(way.losses.load(Ordering::SeqCst), 0);
    let again = come_back(&cluster, "gw-2", "ann", &former).await;
    assert_eq!(
        again.greeting["resumed"], false,
        "no other connection gets the answer"
    );
}
