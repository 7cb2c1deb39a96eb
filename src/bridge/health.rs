//! Readiness of a bridge: the present problem of each of its parts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;

/// Time after which a missing answer is a problem. The client of Kafka gives up much later.
const LATE_AFTER: Duration = Duration::from_secs(10);

/// Problems of all parts. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Health {
    problems: Arc<Lock<BTreeMap<Arc<str>, String>>>,
    /// Limits the log lines of all parts together, which fail together when a broker does.
    warnings: Arc<LogThrottle>,
    /// Work that is being repeated, by its kind.
    retries: Arc<Lock<BTreeMap<&'static str, Retries>>>,
}

#[derive(Debug, Default)]
struct Retries {
    count: usize,
    last_cause: String,
}

/// Work that is being repeated. The bridge is not ready until this is dropped.
#[derive(Debug)]
pub(crate) struct RetryGuard {
    health: Health,
    work: &'static str,
}

impl Drop for RetryGuard {
    fn drop(&mut self) {
        self.health.retries.lock().retain(|work, retries| {
            if *work == self.work {
                retries.count -= 1;
            }
            retries.count > 0
        });
    }
}

/// Health of one part, such as the API or a stream.
#[derive(Debug)]
pub struct PartHealth {
    health: Health,
    name: Arc<str>,
    /// Whether the next success is logged: the first one, and that after a logged problem.
    logs_success: AtomicBool,
}

impl Health {
    /// Adds a part, which is not ready until its first success.
    pub fn part(&self, name: impl Into<Arc<str>>) -> PartHealth {
        let name = name.into();
        self.problems
            .lock()
            .insert(Arc::clone(&name), String::from("has not started yet"));

        PartHealth {
            health: self.clone(),
            name,
            logs_success: AtomicBool::new(true),
        }
    }

    /// Reports that one piece of this work has failed, and is repeated.
    pub(crate) fn retrying(&self, work: &'static str, cause: String) -> RetryGuard {
        let mut all = self.retries.lock();
        let retries = all.entry(work).or_default();
        retries.count += 1;
        retries.last_cause = cause;

        RetryGuard {
            health: self.clone(),
            work,
        }
    }

    /// Whether all parts work.
    ///
    /// # Errors
    /// The problems, as `/readyz` shows them.
    pub fn check(&self) -> Result<(), String> {
        let mut problems: Vec<String> = self
            .problems
            .lock()
            .iter()
            .map(|(name, problem)| format!("{name}: {problem}"))
            .collect();
        for (work, retries) in self.retries.lock().iter() {
            problems.push(format!("{work}: {}", retries.last_cause));
        }

        if problems.is_empty() {
            Ok(())
        } else {
            Err(problems.join("; "))
        }
    }
}

impl PartHealth {
    /// Reports a success.
    pub fn works(&self) {
        let had_problem = self.health.problems.lock().remove(&self.name).is_some();
        if had_problem && self.logs_success.swap(false, Ordering::Relaxed) {
            tracing::info!(part = %self.name, "the bridge works");
        }
    }

    /// Waits for an answer of the broker, and reports a problem as soon as the answer is late.
    pub(crate) async fn expect_answer<T>(&self, answer: impl Future<Output = T>) -> T {
        tokio::pin!(answer);
        if let Ok(answer) = Deadline::after(LATE_AFTER).limit(&mut answer).await {
            return answer;
        }

        self.fails("the broker does not answer");
        answer.await
    }

    /// Reports a problem, after which the part tries again.
    pub fn fails(&self, problem: &str) {
        self.health
            .problems
            .lock()
            .insert(Arc::clone(&self.name), problem.to_owned());

        if self.health.warnings.is_due() {
            self.logs_success.store(true, Ordering::Relaxed);
            tracing::warn!(part = %self.name, problem, "the bridge tries again");
        }
    }
}

impl Drop for PartHealth {
    /// A part that has ended has no problem.
    fn drop(&mut self) {
        self.health.problems.lock().remove(&self.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bridge_is_ready_when_all_its_parts_work() {
        let health = Health::default();
        let [api, stream] = ["API", "stream"].map(|name| health.part(name));
        assert!(
            health
                .check()
                .unwrap_err()
                .contains("API: has not started yet")
        );
        api.works();
        stream.fails("no answer");
        assert_eq!(health.check(), Err(String::from("stream: no answer")));
        drop(stream);
        assert_eq!(health.check(), Ok(()));
        api.fails("no majority");
        assert!(health.check().is_err());
    }
}
