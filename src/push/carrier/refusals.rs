//! Recently refused session streams of a process, and their lines in its log.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use switchboard_runtime::clock::millis;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::http::{RefusedStream, StreamRefusalCause};
use switchboard_wire::stream_report::StreamOrigin;
use tokio::time::Instant;

/// Time for which a refusal is listed.
pub const REFUSAL_RETENTION: Duration = Duration::from_secs(10 * 60);

/// Longest pause within a series of refusals. Libraries try again after at most 3 s, with jitter.
pub const REFUSAL_PAUSE_MAX: Duration = Duration::from_secs(6);

/// Most callers for each cause. Strangers without a key so displace no refusal with another cause.
const CALLERS_MAX: usize = 64;

/// Most process IDs of one caller.
const PIDS_MAX: usize = 64;

/// Shortest interval between two log lines with the same cause.
const LOG_EVERY: Duration = Duration::from_secs(5);

/// Shortest interval between two log lines about the same caller.
const LOG_CALLER_EVERY: Duration = Duration::from_secs(60);

/// Refusals by cause and caller.
#[derive(Debug, Default)]
pub struct StreamRefusals(Lock<BTreeMap<StreamRefusalCause, Callers>>);

#[derive(Debug)]
struct Callers {
    /// The most recently refused one last.
    list: VecDeque<Caller>,
    log: LogThrottle,
}

/// Processes of one application on one host, with one key.
#[derive(Debug)]
struct Caller {
    origin: StreamOrigin,
    count: u64,
    series_start: Instant,
    latest: Instant,
    pids: BTreeMap<u64, Instant>,
    message: String,
    logged: Option<Instant>,
}

impl StreamRefusals {
    /// Records a refusal, and logs it if a line is due.
    pub fn add(&self, cause: StreamRefusalCause, origin: &StreamOrigin, message: &str) {
        let due = self.0.lock().entry(cause).or_default().add(origin, message);
        if let Some(count) = due {
            log(cause, origin, message, count);
        }
    }

    /// Recent refusals of this process, whose name is `process`.
    pub fn list(&self, process: &str) -> Vec<RefusedStream> {
        let mut refused = Vec::new();
        for (cause, callers) in &*self.0.lock() {
            let recent = callers.list.iter().filter(|caller| caller.is_recent());
            refused.extend(recent.map(|caller| caller.body(*cause, process)));
        }
        refused
    }
}

impl Default for Callers {
    fn default() -> Self {
        Self {
            list: VecDeque::new(),
            log: LogThrottle::every(LOG_EVERY),
        }
    }
}

impl Callers {
    /// Returns the caller's number of refusals if a log line is due.
    fn add(&mut self, origin: &StreamOrigin, message: &str) -> Option<u64> {
        let place = self.list.iter().position(|caller| caller.has(origin));
        let mut caller = place
            .and_then(|place| self.list.remove(place))
            .filter(Caller::is_recent)
            .unwrap_or_else(|| Caller::new(origin));
        caller.add(origin.pid, message);

        let is_logged = caller
            .logged
            .is_some_and(|at| at.elapsed() < LOG_CALLER_EVERY);
        let is_due = !is_logged && self.log.is_due();
        if is_due {
            caller.logged = Some(Instant::now());
        }

        let count = caller.count;
        if self.list.len() >= CALLERS_MAX {
            self.list.pop_front();
        }
        self.list.push_back(caller);
        is_due.then_some(count)
    }
}

impl Caller {
    fn new(origin: &StreamOrigin) -> Self {
        Self {
            origin: origin.clone(),
            count: 0,
            series_start: Instant::now(),
            latest: Instant::now(),
            pids: BTreeMap::new(),
            message: String::new(),
            logged: None,
        }
    }

    fn has(&self, origin: &StreamOrigin) -> bool {
        self.origin.app == origin.app
            && self.origin.key == origin.key
            && self.origin.remote == origin.remote
            && self.origin.application == origin.application
            && self.origin.host == origin.host
    }

    fn is_recent(&self) -> bool {
        self.latest.elapsed() < REFUSAL_RETENTION
    }

    fn add(&mut self, pid: Option<u64>, message: &str) {
        let now = Instant::now();
        if now - self.latest > REFUSAL_PAUSE_MAX {
            self.series_start = now;
        }
        self.latest = now;
        self.count += 1;
        message.clone_into(&mut self.message);

        self.pids.retain(|_, at| now - *at <= REFUSAL_PAUSE_MAX);
        if let Some(pid) = pid
            && self.pids.len() < PIDS_MAX
        {
            self.pids.insert(pid, now);
        }
    }

    fn body(&self, cause: StreamRefusalCause, process: &str) -> RefusedStream {
        let origin = self.origin.clone();
        RefusedStream {
            cause,
            app: origin.app,
            application: origin.application,
            host: origin.host,
            pids: self.pids.keys().copied().collect(),
            remote: origin.remote,
            key: origin.key,
            process: process.to_owned(),
            count: self.count,
            age_ms: millis(self.latest.elapsed()),
            lasting_ms: millis(self.latest - self.series_start),
            message: self.message.clone(),
        }
    }
}

fn log(cause: StreamRefusalCause, origin: &StreamOrigin, why: &str, count: u64) {
    macro_rules! log_at {
        ($level:ident) => {
            tracing::$level!(
                cause = cause.as_str(),
                application = origin.application.as_deref(),
                host = origin.host.as_deref(),
                remote = origin.remote.as_str(),
                key = origin.key.as_deref(),
                count,
                why,
                "a session stream is refused"
            )
        };
    }

    // Every orderly restart of a gateway refuses some streams.
    if cause == StreamRefusalCause::Draining {
        log_at!(info);
    } else {
        log_at!(warn);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn origin(host: usize, pid: u64) -> StreamOrigin {
        StreamOrigin {
            host: Some(format!("web-{host}")),
            pid: Some(pid),
            ..StreamOrigin::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn many_callers_fill_neither_the_memory_nor_the_log() {
        let mut callers = Callers::default();
        let lines = (0..1000).filter_map(|host| callers.add(&origin(host, 1), "no"));
        assert_eq!(lines.count(), 1);
        assert_eq!(callers.list.len(), CALLERS_MAX);

        advance(LOG_EVERY).await;
        assert_eq!(callers.add(&origin(999, 1), "no"), Some(2));
        advance(LOG_EVERY).await;
        assert_eq!(callers.add(&origin(999, 1), "no"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_a_series() {
        let refusals = StreamRefusals::default();
        let refuse = |pid| {
            refusals.add(StreamRefusalCause::Limit, &origin(1, pid), "full");
            let row = refusals.list("gateway gw-1").remove(0);
            (row.count, row.lasting_ms, row.pids)
        };

        refuse(1);
        advance(Duration::from_secs(2)).await;
        assert_eq!(refuse(2), (2, 2000, vec![1, 2]));
        advance(2 * REFUSAL_PAUSE_MAX).await;
        assert_eq!(refuse(3), (3, 0, vec![3]));
        advance(REFUSAL_RETENTION).await;
        assert_eq!(refusals.list("gateway gw-1"), []);
    }
}
