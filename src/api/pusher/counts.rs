//! Numbers of subscribers of channels, which only their gateways know.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_push::view::{Need, TopicSessions};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};

use crate::Backend;

/// Maximum topics in one query to a gateway.
const TOPICS_MAX: usize = 4096;

/// Counts the subscribers of each topic. `None` if one of its gateways does not answer in time.
pub async fn subscribers(
    backend: &dyn Backend,
    topics: &[Arc<str>],
    within: Duration,
) -> Vec<Option<u64>> {
    let found = TopicSessions::find_all(backend.view(), topics, Need::Recurring).await;
    let mut gateways = BTreeMap::new();
    for (position, of_topic) in found.into_iter().enumerate() {
        for (epoch, session) in of_topic.sessions {
            let (_, positions) = gateways
                .entry(epoch)
                .or_insert_with(|| (session, Vec::new()));
            positions.push(position);
        }
    }

    let mut queries = Vec::new();
    for (epoch, (session, positions)) in &gateways {
        for positions in positions.chunks(TOPICS_MAX) {
            let names = positions.iter().map(|at| Arc::clone(&topics[*at]));
            let ask = GatewayAsk::Counts(names.collect());
            queries.push(async move {
                let answer = backend.ask_gateway(*epoch, session, ask, within).await;
                (positions, answer)
            });
        }
    }

    let mut sums = vec![Some(0_u64); topics.len()];
    for (positions, answer) in join_all(queries).await {
        let counts = if let Some(GatewayAnswer::Counts(counts)) = answer {
            counts
        } else {
            Vec::new()
        };
        for (nth, position) in positions.iter().enumerate() {
            sums[*position] = sums[*position]
                .zip(counts.get(nth))
                .map(|(sum, count)| sum.saturating_add(*count));
        }
    }
    sums
}
