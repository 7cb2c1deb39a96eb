//! Watch: a stream of all changes of the directory, in order, from one node.
//!
//! A link can fail in one direction, so that frames still arrive and no stamp returns. A watcher
//! therefore asks another node after 2 s of silence, and also when TCP has not acknowledged its own
//! bytes for 2 s. A missing echo alone proves nothing: the node may be waiting for an election.

use std::io;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_runtime::net::framed::{self, Encoded, FrameReader};
use switchboard_runtime::net::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::Directory;
use switchboard_wire::frames::{WatchMessage, WatcherFrame};
use switchboard_wire::pages::PackedPage;
use switchboard_wire::peer::{ClusterMark, Hello, WatchFrame};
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
    node: String,
    cluster: Option<ClusterMark>,
    /// Gets the leaders, revocations, keys, apps and rules that the watch reports.
    directory: Directory,
    /// Whether the list of all revocations has begun and not ended.
    lists_revocations: bool,
    /// Whether this watch has reported a pause of webhooks that still lasts.
    has_paused_webhooks: bool,
    _writer: JoinSet<()>,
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
    /// Starts the writer of a watch.
    fn start(to: WriteHalf, tasks: &mut JoinSet<()>) -> Self {
        let (queue, mut waiting) = mpsc::channel(REQUESTS_MAX);
        tasks.spawn(async move {
            // The reader notices a broken link, too.
            let _ = framed::write_all(to, &mut waiting, WRITE_STALL).await;
        });
        Self(queue)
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

        let mut tasks = JoinSet::new();
        let requests = WatchSender::start(dialed.writer, &mut tasks);
        let begin = WatchRequest::Begin {
            asks_for_topics: true,
        };
        requests.try_send(&begin.into());

        Ok(Self {
            reader: dialed.reader,
            requests,
            node,
            cluster: dialed.cluster,
            directory,
            lists_revocations: false,
            has_paused_webhooks: false,
            _writer: tasks,
        })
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
            if let Err(error) = &read {
                self.directory.trouble().note(&self.node, error.into());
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

    /// Address of the node.
    pub fn node(&self) -> &str {
        &self.node
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use switchboard_wire::peer::{FRAME_BYTES_MAX, HelloAnswer, PREAMBLE, VERSION, WatchFrom};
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
