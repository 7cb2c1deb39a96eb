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
    let mut gateways = BTreeMap::new();
    for (position, found) in TopicSessions::find_all(backend.view(), topics, Need::Recurring)
        .await
        .into_iter()
        .enumerate()
    {
        for (epoch, session) in found.sessions {
            gateways
                .entry(epoch)
                .or_insert_with(|| (session, Vec::new()))
                .1
                .push(position);
        }
    }
    let mut queries = Vec::new();
    for (epoch, (session, positions)) in &gateways {
        for positions in positions.chunks(TOPICS_MAX) {
            let ask = GatewayAsk::Counts(
                positions
                    .iter()
                    .map(|position| Arc::clone(&topics[*position]))
                    .collect(),
            );
            queries.push(async move {
                (
                    positions,
                    backend.ask_gateway(*epoch, session, ask, within).await,
                )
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
