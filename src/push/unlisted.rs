//! Topics whose subscribers the directory does not list.
//!
//! An adapter joins only its targeted rooms as topics. A push to any other room finds no session,
//! although the room may have members. Such a process joins [`UNLISTED`], and the router asks it
//! before it calls a topic of its app offline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_directory::limits::OP_TOPICS_MAX;
use switchboard_directory::{Epoch, Session, scope};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};

use crate::request::{PushRefused, PushRequest, PushResult};
use crate::router::{Local, Router};
use crate::view::{Need, TopicSessions, View};

/// Topic of the processes on session streams that have subscribers of topics which they have not
/// joined.
const UNLISTED: &str = "$unlisted";

/// Longest wait for the numbers of such a process.
const COUNTS_WITHIN: Duration = Duration::from_secs(1);

/// Reasons why topics without a session are not offline.
type Objections = BTreeMap<Arc<str>, PushRefused>;

impl<V: View, L: Local> Router<V, L> {
    /// Corrects the results that call a topic offline, if a process has unlisted subscribers of it,
    /// or does not say.
    pub(super) async fn check_unlisted(
        &self,
        requests: &[PushRequest],
        results: &mut [PushResult],
    ) {
        // A client that publishes never learns whether anybody listens.
        let is_in_doubt = |request: &PushRequest, result: &PushResult| {
            matches!(result, Err(PushRefused::Offline { .. })) && request.message.sender.is_none()
        };

        let mut by_app = BTreeMap::<Option<&str>, BTreeSet<Arc<str>>>::new();
        for (request, result) in requests.iter().zip(&*results) {
            for topic in request.target.topics() {
                if is_in_doubt(request, result) {
                    let of_app = by_app.entry(scope::app_of(topic)).or_default();
                    of_app.insert(Arc::clone(topic));
                }
            }
        }

        let mut objections = Objections::new();
        for (app, topics) in by_app {
            objections.extend(self.objections(app, &Vec::from_iter(topics)).await);
        }

        for (request, result) in requests.iter().zip(results) {
            let mut topics = request.target.topics().iter();
            if let Some(why) = topics.find_map(|topic| objections.get(topic))
                && is_in_doubt(request, result)
            {
                *result = Err(why.clone());
            }
        }
    }

    /// Asks the processes of an app about its topics.
    async fn objections(&self, app: Option<&str>, topics: &[Arc<str>]) -> Objections {
        let unlisted = app.map_or_else(|| UNLISTED.into(), |app| scope::scoped(app, UNLISTED));
        let mut found = TopicSessions::find_all(&*self.view, [&unlisted], Need::Recurring).await;
        let mut processes = found.swap_remove(0).sessions;
        processes.retain(|(_, session)| session.attachment.is_some());

        let mut questions = Vec::new();
        for (epoch, session) in &processes {
            for some in topics.chunks(OP_TOPICS_MAX) {
                questions.push(self.objections_of(*epoch, session, some));
            }
        }

        // A process with subscribers says more than one that is silent.
        let mut objections = Objections::new();
        for (topic, why) in join_all(questions).await.into_iter().flatten() {
            if !matches!(objections.get(&topic), Some(PushRefused::Unlisted { .. })) {
                objections.insert(topic, why);
            }
        }
        objections
    }

    async fn objections_of(
        &self,
        epoch: Epoch,
        session: &Session,
        topics: &[Arc<str>],
    ) -> Objections {
        let ask = GatewayAsk::UnlistedCounts(topics.to_vec());
        let answer = self
            .queries
            .ask_session(epoch, session, ask, COUNTS_WITHIN)
            .await;
        let server = Arc::clone(&session.gateway);

        let Some(GatewayAnswer::Counts(counts)) = answer else {
            let gateways = vec![server];
            let why = PushRefused::Unreached { gateways };
            let all = topics.iter().map(|topic| (Arc::clone(topic), why.clone()));
            return all.collect();
        };

        let why = PushRefused::Unlisted { server };
        let occupied = topics.iter().zip(counts).filter(|(_, count)| *count > 0);
        occupied
            .map(|(topic, _)| (Arc::clone(topic), why.clone()))
            .collect()
    }
}
