//! Queries about topics, and notices, on a session stream. The process knows only the names of its
//! app, and may answer anything, so each answer is checked and gets the scope of that app.

use std::sync::Arc;
use std::time::Duration;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;
use switchboard_directory::limits::{is_optional_name, is_user};
use switchboard_directory::{ConnectionId, Serial, scope};
use switchboard_wire::peer::{
    GatewayAnswer, GatewayAsk, Member, PRESENCE_MEMBERS_MAX, PRESENCE_META_BYTES_MAX, Subscribed,
};
use switchboard_wire::session_stream::{
    Counts, Query, QueryKind, Subscriber, Subscribers, SubscriptionResult, Subscriptions, Topics,
};

use super::stream::{CarriedStream, OnStall, Request};
use crate::custom_bodies::ids;

/// Longest wait for an answer, beside the time that its query names.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Most members or topics in one answer, so that it fits into a frame of the stream.
const ENTRIES_MAX: u32 = 1024;

impl CarriedStream {
    /// Asks the process. `None` without an answer, and for queries that only our gateways take.
    pub(super) async fn ask(&self, ask: GatewayAsk) -> Option<GatewayAnswer> {
        Some(match ask {
            GatewayAsk::Missed(missed) => {
                let notice = self.notice(&missed, ANSWER_WITHIN);
                self.exchange::<IgnoredAny>(&notice).await?;
                GatewayAnswer::Noted
            }
            GatewayAsk::Counts(topics) => GatewayAnswer::Counts(self.counts(&topics, false).await?),
            GatewayAsk::UnlistedCounts(topics) => {
                GatewayAnswer::Counts(self.counts(&topics, true).await?)
            }
            GatewayAsk::Most { prefix, .. } if !self.owns(&prefix) => {
                GatewayAnswer::Most(Vec::new())
            }
            GatewayAsk::Most { prefix, limit } => {
                self.topics(scope::bare(&prefix), limit, None).await?
            }
            GatewayAsk::TopicsOf(connections) => {
                self.topics("", u32::MAX, Some(&connections)).await?
            }
            GatewayAsk::Members {
                topic,
                after,
                limit,
            } => {
                let limit = limit.min(ENTRIES_MAX) as usize;
                let query = Query {
                    after,
                    ..members_query(&topic, limit)
                };
                let Subscribers { members, more, .. } = self.query(&query).await?;
                GatewayAnswer::Members {
                    members: self.valid_members(members, after, limit),
                    more,
                }
            }
            GatewayAsk::Presence {
                topic,
                known,
                timeout_ms,
            } => self.presence(&topic, known, timeout_ms).await?,
            GatewayAsk::Subscribe {
                connections,
                topics,
                begins,
                timeout_ms,
            } => {
                self.subscribe(&connections, &topics, begins, timeout_ms)
                    .await?
            }
            _ => return None,
        })
    }

    fn owns(&self, name: &str) -> bool {
        scope::app_of(name) == self.app.as_deref()
    }

    async fn counts(&self, topics: &[Arc<str>], unlisted: bool) -> Option<Vec<u64>> {
        let own: Vec<_> = topics
            .iter()
            .filter(|topic| self.owns(topic))
            .map(|topic| scope::bare(topic).to_owned())
            .collect();
        let Counts { counts } = if own.is_empty() {
            Counts::default()
        } else {
            let query = Query {
                query: QueryKind::Counts,
                topics: Some(own),
                unlisted,
                ..Query::default()
            };
            self.query(&query).await?
        };

        // The process was asked only for the topics of its app, and has no subscribers of others.
        let mut counts = counts.into_iter();
        topics
            .iter()
            .map(|topic| {
                if self.owns(topic) {
                    counts.next().map(u64::from)
                } else {
                    Some(0)
                }
            })
            .collect()
    }

    async fn topics(
        &self,
        prefix: &str,
        limit: u32,
        connections: Option<&[ConnectionId]>,
    ) -> Option<GatewayAnswer> {
        let app = self.app.as_deref();
        let limit = limit.min(10 * ENTRIES_MAX) as usize;
        let query = Query {
            query: QueryKind::Topics,
            prefix: Some(prefix.to_owned()),
            limit: Some(limit),
            connections: connections.map(ids),
            ..Query::default()
        };
        let Topics { topics } = self.query(&query).await?;

        let valid = topics
            .into_iter()
            .filter(|(name, _)| scope::is_topic(app, name) && name.starts_with(prefix));
        let stored = valid
            .take(limit)
            .map(|(name, count)| (scope::stored(app, &name), count.into()));
        Some(GatewayAnswer::Most(stored.collect()))
    }

    async fn presence(
        &self,
        topic: &str,
        known: Option<u64>,
        timeout_ms: u32,
    ) -> Option<GatewayAnswer> {
        let limit = PRESENCE_MEMBERS_MAX;
        let query = Query {
            known,
            timeout_ms: Some(timeout_ms),
            ..members_query(topic, limit)
        };
        let mut request = query_request(&query);
        request.is_repeatable = true;
        let Subscribers {
            members,
            more,
            count,
            version,
        } = self.exchange(&request).await?;

        // Presence shows all members or only their number, never a part of them.
        let members = self.valid_members(members, None, if more { 0 } else { limit });
        let members =
            (known != Some(version)).then(|| members.into_iter().map(Into::into).collect());
        Some(GatewayAnswer::Subscribers {
            version,
            count: count.into(),
            members,
            left: None,
            cursor: None,
        })
    }

    /// Valid members after a serial, in order.
    fn valid_members(
        &self,
        mut members: Vec<Subscriber<'_>>,
        after: Option<Serial>,
        limit: usize,
    ) -> Vec<Member> {
        members.retain(|member| Some(member.serial) > after && is_user(&member.user));
        members.sort_by_key(|member| member.serial);

        members
            .into_iter()
            .take(limit)
            .map(|fields| self.member(fields))
            .collect()
    }

    /// Member in the scope of the app, without a device or `meta` that is invalid.
    fn member(&self, fields: Subscriber<'_>) -> Member {
        let device = fields.device.filter(|device| is_optional_name(device));
        let meta = fields
            .meta
            .as_deref()
            .map(RawValue::get)
            .filter(|meta| meta.starts_with('{') && meta.len() <= PRESENCE_META_BYTES_MAX);

        Member {
            id: ConnectionId {
                epoch: self.id.epoch,
                serial: fields.serial,
            },
            user: scope::stored(self.app.as_deref(), &fields.user),
            device: device.as_deref().unwrap_or_default().into(),
            meta: meta.map(Into::into),
        }
    }

    async fn subscribe(
        &self,
        connections: &[ConnectionId],
        topics: &[Arc<str>],
        begins: bool,
        timeout_ms: u32,
    ) -> Option<GatewayAnswer> {
        let names = topics.iter().map(|topic| scope::bare(topic).to_owned());
        let query = Query {
            query: if begins {
                QueryKind::Subscribe
            } else {
                QueryKind::Unsubscribe
            },
            connections: Some(ids(connections)),
            topics: Some(names.collect()),
            timeout_ms: Some(timeout_ms),
            ..Query::default()
        };
        let Subscriptions { results, revision } = self.query(&query).await?;

        let result = |change| match change {
            SubscriptionResult::Done => Subscribed::At(revision),
            SubscriptionResult::Gone => Subscribed::Gone,
            SubscriptionResult::Refused => {
                let why = String::from("the server of this connection could not join the topics");
                Subscribed::Refused {
                    code: String::from("unavailable"),
                    why,
                    temporary: true,
                }
            }
        };
        Some(GatewayAnswer::Subscribed(
            results.into_iter().map(result).collect(),
        ))
    }

    async fn query<T: DeserializeOwned>(&self, query: &Query) -> Option<T> {
        self.exchange(&query_request(query)).await
    }

    async fn exchange<T: DeserializeOwned>(&self, request: &Request) -> Option<T> {
        let sent = self.send(request).ok()?;
        let body = sent.result().await.ok()?;

        let answer = serde_json::from_slice(&body);
        if let Err(error) = &answer {
            tracing::debug!(%error, "the answer to a query on a session stream can't be read");
        }
        answer.ok()
    }
}

fn members_query(topic: &str, limit: usize) -> Query {
    Query {
        query: QueryKind::Members,
        topic: Some(scope::bare(topic).to_owned()),
        limit: Some(limit),
        ..Query::default()
    }
}

fn query_request(query: &Query) -> Request {
    let wait = Duration::from_millis(query.timeout_ms.unwrap_or(0).into());
    Request::new("query", query, None, ANSWER_WITHIN + wait, OnStall::Refuse)
}
