//! Queries about topics, and notices, on a session stream. The process knows only the names of its
//! app, and may answer anything, so each answer is checked and gets the scope of that app.

use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use switchboard_directory::limits::{is_optional_name, is_user};
use switchboard_directory::{ConnectionId, Revision, Serial, scope};
use switchboard_wire::peer::{
    GatewayAnswer, GatewayAsk, Member, PRESENCE_MEMBERS_MAX, PRESENCE_META_BYTES_MAX, Subscribed,
};

use super::stream::{CarriedStream, OnStall, Request};
use crate::custom_bodies::ids;

/// Longest wait for an answer, beside the time that its query names.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Most members or topics in one answer, so that it fits into a frame of the stream.
const ENTRIES_MAX: u32 = 1024;

#[derive(Deserialize)]
struct Counts {
    counts: Vec<u32>,
}

#[derive(Deserialize)]
struct Topics {
    topics: Vec<(String, u32)>,
}

#[derive(Deserialize)]
struct Members {
    members: Vec<MemberFields>,
    more: bool,
    count: u32,
    version: u64,
}

#[derive(Deserialize)]
struct MemberFields {
    serial: Serial,
    user: String,
    device: Option<String>,
    meta: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
struct Changes {
    results: Vec<Change>,
    revision: Revision,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Change {
    Done,
    Gone,
    Refused,
}

impl CarriedStream {
    /// Asks the process. `None` without an answer, and for queries that only our gateways take.
    pub(super) async fn ask(&self, ask: GatewayAsk) -> Option<GatewayAnswer> {
        Some(match ask {
            GatewayAsk::Missed(missed) => {
                let notice = self.notice(&missed, ANSWER_WITHIN);
                self.exchange::<IgnoredAny>(&notice).await?;
                GatewayAnswer::Noted
            }
            GatewayAsk::Counts(topics) => GatewayAnswer::Counts(self.counts(&topics).await?),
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
                let limit = limit.min(ENTRIES_MAX);
                let query = json!({
                    "query": "members",
                    "topic": scope::bare(&topic),
                    "after": after,
                    "limit": limit,
                });
                let Members { members, more, .. } = self.query(query, 0).await?;
                GatewayAnswer::Members {
                    members: self.valid_members(members, after, limit as usize),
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

    async fn counts(&self, topics: &[Arc<str>]) -> Option<Vec<u64>> {
        let own: Vec<_> = topics
            .iter()
            .filter(|topic| self.owns(topic))
            .map(|topic| scope::bare(topic))
            .collect();
        let Counts { counts } = if own.is_empty() {
            Counts { counts: Vec::new() }
        } else {
            self.query(json!({ "query": "counts", "topics": own }), 0)
                .await?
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
        let limit = limit.min(10 * ENTRIES_MAX);
        let query = json!({
            "query": "topics",
            "prefix": prefix,
            "limit": limit,
            "connections": connections.map(ids),
        });
        let Topics { topics } = self.query(query, 0).await?;

        let valid = topics
            .into_iter()
            .filter(|(name, _)| scope::is_topic(app, name) && name.starts_with(prefix));
        let stored = valid
            .take(limit as usize)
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
        let query = json!({
            "query": "members",
            "topic": scope::bare(topic),
            "limit": limit,
            "known": known,
            "timeout_ms": timeout_ms,
        });
        let mut request = query_request(query, timeout_ms);
        request.is_repeatable = true;
        let Members {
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
        mut members: Vec<MemberFields>,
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
    fn member(&self, fields: MemberFields) -> Member {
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
            device: device.unwrap_or_default().into(),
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
        let topics: Vec<_> = topics.iter().map(|topic| scope::bare(topic)).collect();
        let query = json!({
            "query": if begins { "subscribe" } else { "unsubscribe" },
            "connections": ids(connections),
            "topics": topics,
            "timeout_ms": timeout_ms,
        });
        let Changes { results, revision } = self.query(query, timeout_ms).await?;

        let result = |change| match change {
            Change::Done => Subscribed::At(revision),
            Change::Gone => Subscribed::Gone,
            Change::Refused => {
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

    async fn query<T: DeserializeOwned>(&self, body: Value, wait_ms: u32) -> Option<T> {
        self.exchange(&query_request(body, wait_ms)).await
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

/// Frame of a query, without its absent fields.
fn query_request(mut body: Value, wait_ms: u32) -> Request {
    if let Some(fields) = body.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }

    let within = ANSWER_WITHIN + Duration::from_millis(wait_ms.into());
    Request::new("query", &body, None, within, OnStall::Refuse)
}
