//! Delayed packets: they wait in a kernel queue until a thread releases them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::fs::File;
use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nfq::{Message, Queue, Verdict};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::HarnessError;

/// Delay of packets.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Delay {
    /// Minimum delay.
    pub least: Duration,
    /// Maximum additional delay, drawn for each packet.
    pub jitter: Duration,
}

/// Maximum number of waiting packets. The kernel drops further ones.
const WAITING_MAX: u32 = 16_384;

/// Bytes of each packet that the kernel copies to this process, which ignores them.
const COPIED_BYTES: u16 = 64;

/// Delay between two checks of the queue.
const TICK: Duration = Duration::from_millis(1);

/// Thread that delays the queued packets of one namespace. Dropping it releases all waiting
/// packets.
#[derive(Debug)]
pub(super) struct Netem {
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Netem {
    /// Starts to read queue 0 of a namespace.
    pub(super) fn start(namespace: &str, delay: Delay) -> Result<Self, HarnessError> {
        let (stop, stopped) = channel();
        let (tell, told) = channel();
        let path = format!("/run/netns/{namespace}");
        let thread = std::thread::spawn(move || match open(&path) {
            Ok(queue) => {
                let _ = tell.send(Ok(()));
                hold(queue, delay, &stopped);
            }
            Err(error) => drop(tell.send(Err(HarnessError(format!(
                "delaying packets in {path}: {error}"
            ))))),
        });
        let ended = |_| HarnessError("the thread that delays packets ended".to_owned());
        told.recv().map_err(ended)??;
        Ok(Self {
            stop: Some(stop),
            thread: Some(thread),
        })
    }
}

impl Drop for Netem {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Opens the queue of a namespace. A queue belongs to the namespace of the thread that opens it, so
/// this thread stays there.
fn open(namespace: &str) -> std::io::Result<Queue> {
    let namespace = File::open(namespace)?;
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
    let mut queue = Queue::open()?;
    queue.bind(0)?;
    queue.set_copy_range(0, COPIED_BYTES)?;
    queue.set_queue_max_len(0, WAITING_MAX)?;
    queue.set_nonblocking(true);
    Ok(queue)
}

/// Releases each packet when its delay is over, until the sender of `stopped` is dropped.
fn hold(mut queue: Queue, delay: Delay, stopped: &Receiver<()>) {
    let mut rng = fastrand::Rng::new();
    let mut due: BinaryHeap<Reverse<(Instant, u64)>> = BinaryHeap::new();
    let mut waiting: BTreeMap<u64, Message> = BTreeMap::new();
    let mut next = 0;
    loop {
        loop {
            match queue.recv() {
                Ok(message) => {
                    let more = delay.jitter.mul_f64(rng.f64());
                    due.push(Reverse((Instant::now() + delay.least + more, next)));
                    waiting.insert(next, message);
                    next += 1;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                // The socket overflowed. The lost packets are ordinary packet loss.
                Err(_) => break,
            }
        }
        let stop = !matches!(stopped.recv_timeout(TICK), Err(RecvTimeoutError::Timeout));
        let now = Instant::now();
        while let Some(Reverse((at, _))) = due.peek()
            && (stop || *at <= now)
        {
            let Some(Reverse((_, nth))) = due.pop() else {
                break;
            };
            if let Some(mut message) = waiting.remove(&nth) {
                message.set_verdict(Verdict::Accept);
                let _ = queue.verdict(message);
            }
        }
        if stop {
            return;
        }
    }
}
