//! Topics with subscribers on the most gateways. A frozen copy of the state provides the list, so
//! that nothing else waits for it.

use std::collections::HashSet;
use std::sync::Arc;

use switchboard_api::{StateError, TopicsRequest};
use switchboard_directory::{Directory, Topic};
use switchboard_push::view::AtRevision;
use switchboard_runtime::threads;
use tokio::sync::Semaphore;

use crate::log::replicated::ReplicatedDirectory;

/// Maximum concurrent lists, each with a frozen copy of the state. One is computed at a time, the
/// others wait.
const WAITING_MAX: usize = 8;

/// Lists topics away from the apply path and from the threads that serve requests.
#[derive(Debug)]
pub(crate) struct Topics {
    pub(crate) state: Arc<ReplicatedDirectory>,
    waiting: Semaphore,
    running: tokio::sync::Mutex<()>,
}

impl Topics {
    pub(crate) fn new(state: Arc<ReplicatedDirectory>) -> Self {
        Self {
            state,
            waiting: Semaphore::new(WAITING_MAX),
            running: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the topics with subscribers on the most gateways, as of a moment after the call.
    pub(crate) async fn top_topics(
        &self,
        request: TopicsRequest,
    ) -> Result<AtRevision<Vec<Topic>>, StateError> {
        let _permit = self.waiting.try_acquire().map_err(|_| StateError::Busy)?;
        let _running = self.running.lock().await;

        let frozen = self.state.frozen();
        // The copy is dropped on that thread as well, which takes milliseconds.
        let listed = threads::run_blocking(move || top_topics(&frozen, &request)).await;
        listed.map_err(|error| {
            StateError::Unavailable(format!("the topics could not be listed: {error}"))
        })
    }
}

/// Lists topics with the most gateways first, then by name, and then the other topics in
/// `request.also`. Beside the copy, memory holds only as many topics as were requested.
fn top_topics(frozen: &Directory, request: &TopicsRequest) -> AtRevision<Vec<Topic>> {
    let widest = frozen.widest_topics(&request.prefix, request.limit);
    let listed: HashSet<&Arc<str>> = widest.iter().collect();
    let others = request.also.iter().filter(|topic| !listed.contains(topic));

    let with_sessions = |topic: &Arc<str>| Topic {
        topic: Arc::clone(topic),
        sessions: frozen.sessions_of(topic),
    };
    let all = widest.iter().chain(others).map(with_sessions);
    let value = all.filter(|topic| !topic.sessions.is_empty()).collect();

    AtRevision {
        value,
        revision: frozen.revision(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use switchboard_directory::{Batch, Command, Entry, GatewayAddresses, Op, OpenSession};

    fn apply(directory: &mut Directory, command: Command) {
        directory.apply(
            directory.revision() + 1,
            &Entry {
                at_ms: 0,
                commands: vec![command],
            },
        );
    }

    #[test]
    fn most_come_first_and_ties_go_by_name() {
        let mut directory = Directory::new();
        for (gateway, topics) in [
            ("a", vec!["x", "room:2", "room:1"]),
            ("b", vec!["room:2", "room:3"]),
        ] {
            let open = OpenSession {
                gateway: gateway.into(),
                nonce: "n".into(),
                attempt: 1,
                lease_ms: 3000,
                addresses: GatewayAddresses::default(),
            };
            apply(&mut directory, Command::OpenSession(open));
            let epoch = directory.revision();
            let ops = vec![Op::Join {
                topics: topics.into_iter().map(Arc::from).collect(),
            }];
            apply(
                &mut directory,
                Command::Batch(Batch {
                    epoch,
                    seq: None,
                    ops,
                }),
            );
        }
        let names = |prefix: &str, limit| {
            let AtRevision { value, revision } = top_topics(
                &directory,
                &TopicsRequest {
                    prefix: prefix.to_owned(),
                    limit,
                    also: vec!["x".into(), "none".into()],
                },
            );
            assert_eq!(revision, 4);
            value
                .into_iter()
                .map(|topic| (topic.topic.to_string(), topic.sessions.len()))
                .collect::<Vec<_>>()
        };
        let named = |expected: &[(&str, usize)]| {
            expected
                .iter()
                .map(|(name, count)| ((*name).to_owned(), *count))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            names("", 9),
            named(&[("room:2", 2), ("room:1", 1), ("room:3", 1), ("x", 1)])
        );
        assert_eq!(
            names("room", 2),
            named(&[("room:2", 2), ("room:1", 1), ("x", 1)])
        );
        assert_eq!(names("y", 2), named(&[("x", 1)]));
    }
}
