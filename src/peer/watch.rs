//! Watch: a stream of all changes of the directory, in order, from one node.
//!
//! A link can fail in one direction, so that frames still arrive and no stamp returns. A watcher
//! therefore asks another node after 2 s of silence, and also when TCP has not acknowledged its own
//! bytes for 2 s. A missing echo alone proves nothing: the node may be waiting for an election.

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use switchboard_deadline::Deadline;
use switchboard_runtime::net::framed::{self, Encoded, FrameReader, LIVELY_SILENCE_MAX};
use switchboard_runtime::net::{ReadHalf, Stream, WriteHalf};
use switchboard_runtime::own_wakes;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::Directory;
use switchboard_wire::frames::{WatchMessage, WatcherFrame};
use switchboard_wire::pages::PackedPage;
use switchboard_wire::peer::{ClusterMark, FRAME_BYTES_MAX, Hello, WatchFrame};
use switchboard_wire::watch::{LastSeenAnswer, WatchAnswer, WatchRequest};

/// Requests that wait for the writer.
const REQUESTS_MAX: usize = 256;

/// Maximum time of a write. After it the node counts as not reading.
const WRITE_STALL: Duration = Duration::from_secs(5);

/// Watch at one node. Returns an error when the node is gone, silent or can't continue. The caller
/// then opens a watch at another node, from the last revision of this one.
#[derive(Debug)]
pub struct WatchStream {
    reader: FrameReader<ReadHalf>,
    requests: WatchSender,
    /// Address of the node; `None` for a node in this process.
    address: Option<String>,
    cluster: Option<ClusterMark>,
    /// Gets the leaders, revocations, keys, apps and rules that the watch reports.
    directory: Directory,
    /// Whether the list of all revocations has begun and not ended.
    lists_revocations: bool,
    /// Whether this watch has reported a pause of webhooks that still lasts.
    has_paused_webhooks: bool,
    _writer: JoinSet<()>,
}

/// Watch at a node in the same process.
pub struct InnerWatch {
    /// End of the watcher.
    pub stream: Stream,
    /// Cluster of the node.
    pub cluster: Option<ClusterMark>,
    /// Work of the node at the other end.
    pub server: BoxFuture<'static, ()>,
}

/// Frame of a watch that is meant for the watcher.
#[derive(Debug)]
pub enum WatchItem {
    /// Snapshot, change or progress of the directory.
    Frame(WatchFrame),
    /// Answer to a request.
    Answer(WatchAnswer),
    /// Page of a load.
    Page(PackedPage),
    /// Answer to a stamp with users.
    LastSeen(LastSeenAnswer),
}

/// Sender of stamps from the watcher's clock, which the node echoes, and of other requests.
#[derive(Debug, Clone)]
pub struct WatchSender(mpsc::Sender<Encoded<WatcherFrame>>);

impl WatchSender {
    /// Sender of a watch that has begun, and the work of its writer.
    fn new(to: WriteHalf) -> (Self, impl Future<Output = ()>) {
        let (queue, mut waiting) = mpsc::channel(REQUESTS_MAX);
        let writer = async move {
            // The reader notices a broken link, too.
            let _ = framed::write_all(to, &mut waiting, WRITE_STALL).await;
        };

        let sender = Self(queue);
        let begin = WatchRequest::Begin {
            asks_for_topics: true,
        };
        sender.try_send(&begin.into());
        (sender, writer)
    }

    /// Sends a frame, unless too many are waiting. Returns whether it was sent.
    pub fn try_send(&self, frame: &WatcherFrame) -> bool {
        let Ok(slot) = self.0.try_reserve() else {
            return false;
        };
        slot.send(framed::encode(frame));
        true
    }

    /// Waits until a frame has room.
    ///
    /// # Errors
    /// If the node does not read.
    pub async fn room(&self) -> io::Result<()> {
        let slot = self.0.reserve().await;
        slot.map(drop).map_err(|_| framed::closed())
    }
}

impl WatchStream {
    pub(super) async fn open(
        node: String,
        hello: &Hello,
        deadline: Deadline,
        directory: Directory,
    ) -> io::Result<Self> {
        let dialed = directory
            .routes()
            .without_relays()
            .dial(&node, hello, deadline)
            .await?;

        let (requests, writer) = WatchSender::new(dialed.writer);
        Ok(Self {
            address: Some(node),
            cluster: dialed.cluster,
            ..Self::start(dialed.reader, requests, writer, directory)
        })
    }

    pub(super) fn inside(watch: InnerWatch, directory: Directory) -> Self {
        let (reader, writer) = watch.stream.into_split();
        let mut reader = FrameReader::new(reader, FRAME_BYTES_MAX);
        reader.set_silence_max(LIVELY_SILENCE_MAX);

        // A stamp passes both in one poll. After three tasks in a row, tokio wakes another worker.
        let (requests, writer) = WatchSender::new(writer);
        let both = async move {
            own_wakes::absorbing(pin!(join(writer, watch.server))).await;
        };
        Self {
            cluster: watch.cluster,
            ..Self::start(reader, requests, both, directory)
        }
    }

    fn start(
        reader: FrameReader<ReadHalf>,
        requests: WatchSender,
        writer: impl Future<Output = ()> + Send + 'static,
        directory: Directory,
    ) -> Self {
        let mut tasks = JoinSet::new();
        tasks.spawn(writer);

        Self {
            reader,
            requests,
            address: None,
            cluster: None,
            directory,
            lists_revocations: false,
            has_paused_webhooks: false,
            _writer: tasks,
        }
    }

    /// Waits for the next frame. Cancel-safe.
    ///
    /// # Errors
    /// If the node is gone or silent for too long.
    pub async fn next(&mut self) -> io::Result<WatchFrame> {
        loop {
            if let WatchItem::Frame(frame) = self.next_item().await? {
                return Ok(frame);
            }
        }
    }

    /// Like [`Self::next`], for a watcher that sends requests.
    ///
    /// # Errors
    /// If the node is gone or silent for too long.
    pub async fn next_item(&mut self) -> io::Result<WatchItem> {
        loop {
            let read = self.reader.expect().await;
            if let (Err(error), Some(address)) = (&read, &self.address) {
                self.directory.trouble().note(address, error.into());
            }

            if let Some(frame) = self.take(read?) {
                return Ok(frame);
            }
        }
    }

    /// Returns a frame that has already arrived, without waiting.
    ///
    /// # Errors
    /// If the frame is invalid.
    pub fn buffered(&mut self) -> io::Result<Option<WatchItem>> {
        loop {
            let Some(message) = self.reader.buffered()? else {
                return Ok(None);
            };
            if let Some(frame) = self.take(message) {
                return Ok(Some(frame));
            }
        }
    }

    /// Returns a frame for the watcher. Reports of leaders, revocations, keys, apps and rules go to
    /// the client instead.
    fn take(&mut self, message: WatchMessage) -> Option<WatchItem> {
        // The first frame of another kind ends the list of all revocations.
        if let WatchMessage::Revocations(revocations) = &message {
            self.lists_revocations |= revocations.anew;
        } else if std::mem::take(&mut self.lists_revocations) {
            self.directory.revoked().end_list();
        }

        match message {
            WatchMessage::Directory(frame) => return Some(WatchItem::Frame(frame)),
            WatchMessage::Answer(answer) => return Some(WatchItem::Answer(answer)),
            WatchMessage::Page(page) => return Some(WatchItem::Page(page)),
            WatchMessage::LastSeen(answer) => return Some(WatchItem::LastSeen(answer)),
            WatchMessage::Leader(leader) => self.directory.learn_leader(leader),
            WatchMessage::Revocations(revocations) => self.directory.revoked().learn(revocations),
            WatchMessage::Keys(changes) => {
                self.directory.keys().learn(changes);
                self.directory.access_changes().send_replace(());
            }
            WatchMessage::WebhooksPaused(is_paused) => {
                self.has_paused_webhooks = is_paused;
                self.directory.apps().pause_webhooks(is_paused);
            }
            WatchMessage::Apps(changes) => {
                // The pause that a former watch has reported may be over.
                self.directory
                    .apps()
                    .pause_webhooks(self.has_paused_webhooks);
                self.directory.apps().apply(changes);
                self.directory.access_changes().send_replace(());
            }
            WatchMessage::Rules(changes) => self.directory.rules().apply(changes),
            WatchMessage::MemberRules(changes) => self.directory.member_rules().apply(changes),
        }
        None
    }

    /// Returns a sender of stamps and requests.
    pub fn sender(&self) -> WatchSender {
        self.requests.clone()
    }

    /// Cluster of the node, and its revision when the watch began.
    pub(super) fn cluster(&self) -> Option<ClusterMark> {
        self.cluster
    }

    /// Address of the node, or its description if it runs in this process.
    pub fn node(&self) -> &str {
        self.address.as_deref().unwrap_or("its own node")
    }

    /// Whether the node runs in this process.
    pub fn is_inner(&self) -> bool {
        self.address.is_none()
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use switchboard_wire::peer::{HelloAnswer, PREAMBLE, VERSION, WatchFrom};
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;
    use crate::Settings;

    /// Node that accepts a watch, and then sends heartbeats but reads nothing.
    async fn deaf_node(listener: TcpListener) {
        let mut stream = listener.accept().await.unwrap().0;
        stream.read_exact(&mut [0; PREAMBLE.len()]).await.unwrap();
        FrameReader::new(&mut stream, FRAME_BYTES_MAX)
            .expect::<Hello>()
            .await
            .unwrap();
        let name = "node 1".to_owned();
        let answer = HelloAnswer::Accepted {
            name,
            nonce: "n".into(),
            version: VERSION,
            cluster: None,
        };
        framed::write(&mut stream, &answer).await.unwrap();
        let (_open, mut nothing) = mpsc::channel::<Encoded<WatchMessage>>(1);
        let _ = framed::write_all(stream, &mut nothing, WRITE_STALL).await;
    }

    #[tokio::test]
    async fn a_watch_ends_when_its_node_still_sends_and_acknowledges_no_stamp() {
        // Dropping packets needs root. A full buffer leaves the stamps unacknowledged, too.
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4096).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let nodes = vec![socket.local_addr().unwrap().to_string()];
        let mut tasks = JoinSet::new();
        tasks.spawn(deaf_node(socket.listen(1).unwrap()));
        let directory = Directory::new(Settings {
            cluster: "test".to_owned(),
            name: "a test".to_owned(),
            nodes,
        });
        let mut watch = directory.watch(WatchFrom::Sessions).await.unwrap();
        let sender = watch.sender();
        for _ in 0..2000 {
            sender.room().await.unwrap();
            assert!(sender.try_send(&WatchRequest::Stamp(u64::MAX).into()));
        }
        let ended = Deadline::after(Duration::from_secs(20))
            .limit(watch.next())
            .await;
        let error = ended.expect("the watch ends").unwrap_err();
        // A timeout of TCP has an error number, and that of a silent node has none.
        let was_silent = error.kind() == io::ErrorKind::TimedOut && error.raw_os_error().is_none();
        assert!(!was_silent, "the heartbeats did not arrive: {error}");
    }
}
