//! Heartbeat of one client: its signs of life, and the pings that ask for them.
//!
//! Every client gets a `ping` frame at each heartbeat, and its `pong` shows what it has received. A
//! program that only listens sends no `pong`, but its WebSocket library answers control pings. So a
//! silent client gets a control ping as well: together with the next `ping` frame if it did not
//! answer the last one, and otherwise a moment later.
//!
//! Times are in milliseconds since the gateway started.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Shortest interval of pings that a client can ask for, in milliseconds.
const INTERVAL_MS_MIN: u64 = 1000;

/// Interval of pings, and the longest silence of a client, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct HeartbeatTiming {
    pub(super) heartbeat_ms: u64,
    pub(super) silence_ms: u64,
}

impl HeartbeatTiming {
    /// Silence after which a client that answers `ping` frames gets a control ping. Most of the
    /// time for an answer is left then.
    fn patience_ms(self) -> u64 {
        self.heartbeat_ms + (self.silence_ms - self.heartbeat_ms) / 4
    }
}

/// Rule by which a client counts as alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// It answers the pings of the gateway.
    Pinged,
    /// It answers them in requests of their own, which a load balancer passes only to a gateway
    /// that is ready.
    Posting,
    /// It sends signs of life by itself. After a silence it gets a control ping, and time to
    /// answer. That time also covers a sign of life that waits in the socket of a stalled process.
    Expected { silence_ms: u32, answer_ms: u32 },
    /// It only receives. A write fails when it is gone, unless a proxy takes the bytes, so its
    /// connection has a lifetime.
    OneWay { lifetime_ms: u32 },
    /// It is an alias, and lives as long as its client.
    Unchecked,
}

impl Liveness {
    pub(crate) fn expected(silence: Duration, answer: Duration) -> Self {
        Self::Expected {
            silence_ms: millis(silence),
            answer_ms: millis(answer),
        }
    }

    pub(crate) fn one_way(lifetime: Duration) -> Self {
        Self::OneWay {
            lifetime_ms: millis(lifetime),
        }
    }
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

/// Pings that are due for a client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Pings {
    /// Heartbeat, at which a client of our protocol gets a frame of type `ping`.
    pub(crate) frame: bool,
    /// Control ping of the WebSocket protocol.
    pub(crate) control: bool,
}

impl Pings {
    /// Control ping alone.
    pub(super) const CONTROL: Self = Self {
        frame: false,
        control: true,
    };

    pub(crate) fn is_any(self) -> bool {
        self.frame || self.control
    }
}

/// Signs of life of one client, and its next pings.
#[derive(Debug)]
pub(super) struct ClientHeartbeat {
    heard_ms: AtomicU64,
    /// Time of the next `ping` frame.
    ping_ms: AtomicU64,
    /// Time of the last control ping.
    control_ms: AtomicU64,
    /// Whether the last `ping` frame was answered.
    answers: AtomicBool,
    pub(super) liveness: Liveness,
    /// Interval that the client has asked for; 0: that of the gateway.
    interval_ms: u16,
}

impl ClientHeartbeat {
    pub(super) fn new(now_ms: u64, timing: HeartbeatTiming) -> Self {
        Self {
            heard_ms: AtomicU64::new(now_ms),
            ping_ms: AtomicU64::new(now_ms + timing.heartbeat_ms),
            control_ms: AtomicU64::new(0),
            answers: AtomicBool::new(false),
            liveness: Liveness::Pinged,
            interval_ms: 0,
        }
    }

    /// Applies the interval that a new client asks for, unless the `usual` one is as short.
    pub(super) fn shorten(
        &mut self,
        interval_ms: Option<u64>,
        now_ms: u64,
        usual: HeartbeatTiming,
    ) {
        let asked = interval_ms.map(|asked| asked.max(INTERVAL_MS_MIN));
        if let Some(asked) = asked.filter(|asked| *asked < usual.heartbeat_ms) {
            self.interval_ms = u16::try_from(asked).unwrap_or(u16::MAX);
            *self.ping_ms.get_mut() = now_ms + u64::from(self.interval_ms);
        }
    }

    /// Timing of this client. Its time for an answer is the `usual` one.
    pub(super) fn timing(&self, usual: HeartbeatTiming) -> HeartbeatTiming {
        match u64::from(self.interval_ms) {
            0 => usual,
            heartbeat_ms => HeartbeatTiming {
                heartbeat_ms,
                silence_ms: heartbeat_ms + usual.silence_ms - usual.heartbeat_ms,
            },
        }
    }

    /// Records a sign of life.
    pub(super) fn heard(&self, now_ms: u64) {
        self.heard_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Records the answer to a `ping` frame.
    pub(super) fn ponged(&self) {
        self.answers.store(true, Ordering::Relaxed);
    }

    /// Time at which the client counts as gone, unless it gives a sign of life before.
    pub(super) fn silence_deadline_ms(&self, timing: HeartbeatTiming) -> u64 {
        let heard_ms = self.heard_ms.load(Ordering::Relaxed);
        let asked_ms = self.control_ms.load(Ordering::Relaxed);

        match self.liveness {
            Liveness::Pinged | Liveness::Posting => heard_ms + timing.silence_ms,
            Liveness::Expected { answer_ms, .. } if asked_ms > heard_ms => {
                asked_ms + u64::from(answer_ms)
            }
            Liveness::Expected { .. } | Liveness::OneWay { .. } | Liveness::Unchecked => u64::MAX,
        }
    }

    /// Silence that a client is told of when it is closed.
    pub(super) fn silence_ms(&self, timing: HeartbeatTiming) -> u64 {
        match self.liveness {
            Liveness::Expected { silence_ms, .. } => silence_ms.into(),
            Liveness::Pinged
            | Liveness::Posting
            | Liveness::OneWay { .. }
            | Liveness::Unchecked => timing.silence_ms,
        }
    }

    /// Returns the pings that are due, and the time of the next check.
    pub(super) fn beat(&self, now_ms: u64, timing: HeartbeatTiming) -> (Pings, u64) {
        let (patience_ms, has_pongs) = match self.liveness {
            Liveness::Pinged | Liveness::Posting => (timing.patience_ms(), true),
            Liveness::Expected { silence_ms, .. } => (silence_ms.into(), false),
            Liveness::OneWay { .. } => (u64::MAX, false),
            Liveness::Unchecked => return (Pings::default(), u64::MAX),
        };

        let heard_ms = self.heard_ms.load(Ordering::Relaxed);
        let silent_ms = now_ms.saturating_sub(heard_ms);
        let mut ping_ms = self.ping_ms.load(Ordering::Relaxed);
        let frame = now_ms >= ping_ms;
        let mut is_asked = self.control_ms.load(Ordering::Relaxed) > heard_ms;

        let answers = if frame && has_pongs {
            self.answers.swap(false, Ordering::Relaxed)
        } else {
            true
        };
        let control = !is_asked
            && (silent_ms >= patience_ms || !answers && silent_ms >= timing.heartbeat_ms / 2);

        if frame {
            ping_ms = now_ms + timing.heartbeat_ms;
            self.ping_ms.store(ping_ms, Ordering::Relaxed);
        }
        if control {
            self.control_ms.store(now_ms, Ordering::Relaxed);
            is_asked = true;
        }

        let control_ms = if is_asked {
            u64::MAX
        } else {
            heard_ms.saturating_add(patience_ms)
        };
        (Pings { frame, control }, ping_ms.min(control_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMING: HeartbeatTiming = HeartbeatTiming {
        heartbeat_ms: 25_000,
        silence_ms: 35_000,
    };

    /// Times in seconds and kinds of the pings in a client's first 110 s. `answer` plays the
    /// client.
    fn pings(answer: impl Fn(&ClientHeartbeat, Pings, u64)) -> Vec<(u64, bool, bool)> {
        let heartbeat = ClientHeartbeat::new(0, TIMING);
        let mut pings = Vec::new();
        let mut now_ms = 0;
        while now_ms < 110_000 && now_ms < heartbeat.silence_deadline_ms(TIMING) {
            let (due, next_ms) = heartbeat.beat(now_ms, TIMING);
            if due.is_any() {
                pings.push((now_ms / 1000, due.frame, due.control));
                answer(&heartbeat, due, now_ms + 100);
            }
            now_ms = next_ms
                .min(heartbeat.silence_deadline_ms(TIMING))
                .max(now_ms + 250);
        }
        pings
    }

    #[test]
    fn a_program_that_only_listens_is_pinged_once_each_heartbeat_and_stays() {
        let listens = pings(|heartbeat, pings, at_ms| {
            if pings.control {
                heartbeat.heard(at_ms);
            }
        });
        assert_eq!(
            listens,
            [
                (25, true, true),
                (50, true, true),
                (75, true, true),
                (100, true, true)
            ]
        );
    }

    #[test]
    fn a_client_that_answers_ping_frames_gets_no_control_pings() {
        let answers = pings(|heartbeat, pings, at_ms| {
            if pings.frame {
                heartbeat.heard(at_ms);
                heartbeat.ponged();
            }
        });
        assert_eq!(
            answers,
            [
                (25, true, true),
                (50, true, false),
                (75, true, false),
                (100, true, false)
            ]
        );
    }

    #[test]
    fn a_client_that_stops_answering_is_pinged_once_more_and_then_gone() {
        let stops = pings(|heartbeat, _, at_ms| {
            if at_ms < 30_000 {
                heartbeat.heard(at_ms);
                heartbeat.ponged();
            }
        });
        assert_eq!(
            stops,
            [(25, true, true), (50, true, false), (52, false, true)]
        );
    }

    #[test]
    fn a_client_heard_recently_gets_no_control_ping_until_it_is_silent() {
        let heartbeat = ClientHeartbeat::new(0, TIMING);
        heartbeat.heard(20_000);
        assert_eq!(
            heartbeat.beat(25_000, TIMING),
            (
                Pings {
                    frame: true,
                    control: false
                },
                47_500
            )
        );
        assert_eq!(heartbeat.beat(47_500, TIMING), (Pings::CONTROL, 50_000));
    }
}
