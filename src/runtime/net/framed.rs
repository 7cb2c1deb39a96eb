//! Length-prefixed binary frames: a big-endian `u32`, and as many bytes of postcard.
//!
//! A writer task gathers all queued frames into one write. Readers decode from a buffer. Memory for
//! a frame is never allocated before its bytes have arrived.
//!
//! A broken network does not close a stream. So an idle writer sends an empty frame as a heartbeat
//! every half second, which readers skip. A reader that receives nothing for longer closes the
//! stream.

mod frame;

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use switchboard_deadline::Deadline;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::own_wakes;
pub use frame::{DecodeError, Encoded, Frame, decode, encode};
use frame::{HEARTBEAT, undecodable};

/// Maximum bytes gathered into one write.
const WRITE_BYTES_MAX: usize = 256 << 10;

/// Interval between heartbeats of an idle writer.
const HEARTBEAT_PERIOD: Duration = Duration::from_millis(500);

/// Default silence after which a reader gives up. It covers three heartbeats of releases that send
/// one every 5 s.
const SILENCE_MAX: Duration = Duration::from_secs(16);

/// Silence after which a process that sends a heartbeat every half second counts as dead, frozen or
/// unreachable. Two heartbeats may be late on a busy machine.
pub const LIVELY_SILENCE_MAX: Duration = Duration::from_secs(2);

/// Capacity reserved for each read, in bytes.
const READ_BYTES: usize = 64 << 10;

/// Largest frame after which a reader or a writer keeps its buffer.
const RETAINED_BYTES_MAX: usize = 4 << 20;

/// Reader of frames from a stream.
#[derive(Debug)]
pub struct FrameReader<R> {
    from: R,
    buffer: BytesMut,
    frame_bytes_max: usize,
    /// Time of the last received bytes.
    last_received: Instant,
    silence_max: Duration,
    /// Whether a frame has arrived. Until then the other side may speak another protocol.
    has_begun: bool,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Creates a reader that refuses frames longer than `frame_bytes_max`.
    pub fn new(from: R, frame_bytes_max: usize) -> Self {
        Self {
            from,
            buffer: BytesMut::new(),
            frame_bytes_max,
            last_received: Instant::now(),
            silence_max: SILENCE_MAX,
            has_begun: false,
        }
    }

    /// Replaces the source and keeps the buffered bytes.
    ///
    /// # Errors
    /// Those of `replace`.
    pub fn replaced<S>(
        self,
        replace: impl FnOnce(R) -> io::Result<S>,
    ) -> io::Result<FrameReader<S>> {
        let Self {
            from,
            buffer,
            frame_bytes_max,
            last_received,
            silence_max,
            has_begun,
        } = self;
        Ok(FrameReader {
            from: replace(from)?,
            buffer,
            frame_bytes_max,
            last_received,
            silence_max,
            has_begun,
        })
    }

    /// Changes the size limit. Unauthenticated peers get a small one.
    pub fn set_limit(&mut self, frame_bytes_max: usize) {
        self.frame_bytes_max = frame_bytes_max;
    }

    /// Changes the maximum silence of the other side. Silence counts from the last received byte,
    /// even if the wait for the next frame is restarted.
    pub fn set_silence_max(&mut self, silence_max: Duration) {
        self.silence_max = silence_max;
    }

    /// Source and buffered bytes.
    pub fn into_parts(self) -> (R, Bytes) {
        (self.from, self.buffer.freeze())
    }

    /// Reads the next frame; `None` when the other side has closed the stream between two frames.
    /// Cancel-safe. Silence is an error, see the head of this file.
    pub async fn next<T: Frame>(&mut self) -> io::Result<Option<T>> {
        loop {
            if let Some(frame) = self.buffered()? {
                return Ok(Some(frame));
            }

            self.buffer.reserve(READ_BYTES);
            // A read returns bytes that have arrived, even after the deadline.
            let silence = Deadline::since(self.last_received, self.silence_max);
            let Ok(read) = silence.limit(self.from.read_buf(&mut self.buffer)).await else {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "the other side is silent",
                ));
            };

            let read = read?;
            self.last_received = Instant::now();
            if read == 0 {
                return if self.buffer.is_empty() {
                    Ok(None)
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                };
            }
        }
    }

    /// Like [`Self::next`], but a closed stream is an error.
    pub async fn expect<T: Frame>(&mut self) -> io::Result<T> {
        self.next().await?.ok_or_else(closed)
    }

    /// Returns a frame that has arrived completely, without waiting.
    pub fn buffered<T: Frame>(&mut self) -> io::Result<Option<T>> {
        while self.buffer.starts_with(&HEARTBEAT) {
            self.buffer.advance(HEARTBEAT.len());
        }

        let Some(prefix) = self.buffer.first_chunk::<4>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*prefix) as usize;
        if length > self.frame_bytes_max {
            let why = format!(
                "a frame of {length} bytes; the limit is {}",
                self.frame_bytes_max
            );
            if self.has_begun {
                return Err(undecodable(T::STREAM, why));
            }
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        if self.buffer.len() < 4 + length {
            return Ok(None);
        }

        self.buffer.advance(4);
        self.has_begun = true;
        let frame = decode(&self.buffer[..length]);
        self.buffer.advance(length);
        if length > RETAINED_BYTES_MAX {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }

        frame.map(Some).map_err(|why| undecodable(T::STREAM, why))
    }
}

/// Error for a stream that was closed although more frames were expected.
pub fn closed() -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        "the other side closed the stream",
    )
}

/// Writes one frame immediately.
pub async fn write<T: Frame>(to: &mut (impl AsyncWrite + Unpin), value: &T) -> io::Result<()> {
    to.write_all(&encode(value)).await?;
    to.flush().await
}

/// Writes all bytes, and flushes them: an encrypted stream has a buffer.
pub async fn write_out(to: &mut (impl AsyncWrite + Unpin), bytes: &mut BytesMut) -> io::Result<()> {
    to.write_all_buf(bytes).await?;
    to.flush().await
}

/// Writes the frames of `queue` until it is closed, and gathers all waiting frames into one write.
/// A write that takes longer than `stall` is an error: the other side does not read.
pub async fn write_all<T>(
    to: impl AsyncWrite + Unpin,
    queue: &mut mpsc::Receiver<Encoded<T>>,
    stall: Duration,
) -> io::Result<()> {
    write_gathered(to, queue, stall, || false, || Encoded::HEARTBEAT).await
}

/// Like [`write_all`], but the writer yields before each write while `is_busy` returns true.
/// A woken writer would otherwise run before the other tasks, and find a single frame. Each
/// heartbeat is a frame from `heartbeat`, and a busy stream has them, too.
pub async fn write_gathered<T>(
    mut to: impl AsyncWrite + Unpin,
    queue: &mut mpsc::Receiver<Encoded<T>>,
    stall: Duration,
    is_busy: impl Fn() -> bool,
    heartbeat: impl Fn() -> Encoded<T>,
) -> io::Result<()> {
    let mut gathered = BytesMut::new();
    let mut next_heartbeat = Deadline::after(HEARTBEAT_PERIOD);
    loop {
        match Deadline::after(HEARTBEAT_PERIOD).limit(queue.recv()).await {
            Ok(Some(first)) => gathered.put(&*first),
            Ok(None) => break,
            Err(_) => {}
        }
        if gathered.is_empty() || next_heartbeat.has_passed() {
            gathered.put(&*heartbeat());
            next_heartbeat = Deadline::after(HEARTBEAT_PERIOD);
        }

        if is_busy() {
            own_wakes::must_yield();
            tokio::task::yield_now().await;
        }
        while gathered.len() < WRITE_BYTES_MAX {
            let Ok(more) = queue.try_recv() else { break };
            gathered.put(&*more);
        }

        for piece in gathered.chunks(WRITE_BYTES_MAX) {
            let written = Deadline::after(stall)
                .limit(async { to.write_all(piece).await.and(to.flush().await) });
            written.await.map_err(|_| {
                io::Error::new(io::ErrorKind::TimedOut, "the other side does not read")
            })??;
        }

        if gathered.len() > RETAINED_BYTES_MAX {
            gathered = BytesMut::new();
        }
        gathered.clear();
    }
    to.shutdown().await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    impl Frame for String {
        const STREAM: &'static str = "test";

        fn append_to(&self, bytes: Vec<u8>) -> postcard::Result<Vec<u8>> {
            postcard::to_extend(self, bytes)
        }

        fn take_from(bytes: &[u8]) -> postcard::Result<(Self, &[u8])> {
            postcard::take_from_bytes(bytes)
        }
    }

    /// Sizes of the writes for a first frame, and for one that a ready task queues after it.
    async fn writes_of_two_frames(is_busy: bool) -> Vec<usize> {
        let (near, mut far) = tokio::io::duplex(1024);
        let (queue, mut waiting) = mpsc::channel(2);
        queue.try_send(encode(&String::from("a"))).unwrap();
        let mut writer = std::pin::pin!(write_gathered(
            near,
            &mut waiting,
            SILENCE_MAX,
            || is_busy,
            || Encoded::HEARTBEAT
        ));

        let mut sizes = Vec::new();
        for _ in 0..2 {
            assert!((&mut writer).now_or_never().is_none());
            sizes.extend(far.read(&mut [0; 100]).now_or_never().map(Result::unwrap));
            queue.try_send(encode(&String::from("b"))).unwrap();
        }
        sizes
    }

    #[tokio::test]
    async fn only_a_busy_writer_waits_for_the_frames_of_other_tasks() {
        assert_eq!(writes_of_two_frames(false).await, [6, 6]);
        assert_eq!(writes_of_two_frames(true).await, [12]);
    }

    #[tokio::test]
    async fn a_frame_with_bytes_left_over_is_refused() {
        let mut reader = FrameReader::new(&[0, 0, 0, 2, 1, b'a', 0, 0, 0, 3, 1, b'a', 0][..], 100);
        assert_eq!(reader.expect::<String>().await.unwrap(), "a");
        let refused = reader.expect::<String>().await.unwrap_err();
        assert!(
            refused
                .to_string()
                .contains("1 of its 3 bytes are left over"),
            "{refused}"
        );
    }

    #[tokio::test]
    async fn frames_cross_a_stream_whole_and_long_ones_are_refused() {
        let (mut a, b) = tokio::io::duplex(16);
        let sender = tokio::spawn(async move {
            write(&mut a, &String::from("one")).await.unwrap();
            write(&mut a, &String::from("two, longer than the pipe is wide"))
                .await
                .unwrap();
            write(&mut a, &"x".repeat(200)).await.unwrap_err();
        });
        let mut reader = FrameReader::new(b, 100);
        assert_eq!(reader.next::<String>().await.unwrap().unwrap(), "one");
        assert_eq!(
            reader.next::<String>().await.unwrap().unwrap(),
            "two, longer than the pipe is wide"
        );
        assert_eq!(
            reader.next::<String>().await.unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );
        drop(reader);
        sender.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_stream_shows_that_it_lives_and_a_silent_one_is_given_up() {
        let (a, b) = tokio::io::duplex(64);
        let (queue, mut waiting) = mpsc::channel(1);
        let writer = tokio::spawn(async move { write_all(a, &mut waiting, SILENCE_MAX).await });
        let mut reader = FrameReader::new(b, 100);
        let reading = tokio::spawn(async move { reader.next::<String>().await });
        tokio::time::sleep(SILENCE_MAX * 10).await;
        queue.send(encode(&String::from("late"))).await.unwrap();
        assert_eq!(reading.await.unwrap().unwrap().unwrap(), "late");
        drop(queue);
        writer.await.unwrap().unwrap();

        let (_silent, b) = tokio::io::duplex(64);
        let given_up = FrameReader::new(b, 100).next::<String>().await.unwrap_err();
        assert_eq!(given_up.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn silence_counts_from_the_last_byte_however_often_it_is_waited_for() {
        let (mut a, b) = tokio::io::duplex(64);
        let mut reader = FrameReader::new(b, 100);
        reader.set_silence_max(LIVELY_SILENCE_MAX);
        write(&mut a, &String::from("one")).await.unwrap();
        assert_eq!(reader.next::<String>().await.unwrap().unwrap(), "one");
        let last_received = Instant::now();
        let given_up = loop {
            tokio::select! {
                read = reader.next::<String>() => break read.unwrap_err(),
                () = tokio::time::sleep(LIVELY_SILENCE_MAX / 5) => {}
            }
        };
        assert_eq!(
            (given_up.kind(), last_received.elapsed()),
            (io::ErrorKind::TimedOut, LIVELY_SILENCE_MAX)
        );
    }

    #[tokio::test]
    async fn a_stream_that_ends_inside_a_frame_is_an_error() {
        let mut reader = FrameReader::new(&[0, 0, 0, 9, 1][..], 100);
        assert_eq!(
            reader.next::<String>().await.unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );
        let mut reader = FrameReader::new(&[][..], 100);
        assert_eq!(reader.next::<String>().await.unwrap(), None);
    }
}
