//! Frames of queries. Before version 14 they are positional, and each further fact has a variant of
//! its own.

use std::collections::HashSet;
use std::sync::Arc;

use postcard::Result;
use switchboard_runtime::net::framed::Frame;

use super::forms;
use super::links::in_both_forms;
use crate::ask::{GatewayAnswer, GatewayAsk, GatewayRequest, GatewayResponse};
use crate::delivery::CachedEvent;
use crate::frames::STOP_NOTICE;
use crate::recovery::{ClientState, Missed, ResumeOffer, TopicDecisions};
use crate::tagged;
use crate::versions::{CLIENT_STATES, TAGGED_FRAMES};

/// Query to a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryRequest {
    /// Form since version 14.
    Tagged(GatewayRequest),
    /// Earlier form.
    Positional(GatewayRequest),
}

/// Answer to the [`QueryRequest`] with the same id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryAnswer {
    /// Form since version 14.
    Tagged(GatewayResponse),
    /// Earlier form.
    Positional(GatewayResponse),
}

in_both_forms!("queries": QueryRequest, QueryAnswer);

impl QueryRequest {
    /// Creates the frame for a link with this version.
    pub fn new(version: u8, id: u64, ask: GatewayAsk) -> Self {
        if version >= TAGGED_FRAMES {
            return Self::Tagged(GatewayRequest { id, ask });
        }

        let ask = match ask {
            GatewayAsk::LastEvent { topic, store } => GatewayAsk::Cache {
                topic,
                store: store.map(Into::into),
            },
            ask => ask,
        };
        Self::Positional(GatewayRequest { id, ask })
    }
}

impl From<QueryRequest> for GatewayRequest {
    fn from(frame: QueryRequest) -> Self {
        let (QueryRequest::Tagged(mut request) | QueryRequest::Positional(mut request)) = frame;

        if let GatewayAsk::Cache { topic, store } = request.ask {
            let store = store.map(Into::into);
            request.ask = GatewayAsk::LastEvent { topic, store };
        }
        request
    }
}

impl QueryAnswer {
    /// Creates the frame for a link with this version.
    pub fn new(version: u8, id: u64, answer: GatewayAnswer) -> Self {
        let answer = answer.in_version(version);
        let response = GatewayResponse { id, answer };

        if version >= TAGGED_FRAMES {
            Self::Tagged(response)
        } else {
            Self::Positional(response)
        }
    }

    /// Creates the last frame of a gateway that stops.
    pub fn stop_notice() -> Self {
        Self::Tagged(GatewayResponse {
            id: STOP_NOTICE,
            answer: GatewayAnswer::Noted,
        })
    }

    /// Number of the request.
    pub fn id(&self) -> u64 {
        let (Self::Tagged(response) | Self::Positional(response)) = self;
        response.id
    }
}

impl GatewayAnswer {
    /// The same answer for a caller that speaks this version.
    #[must_use]
    pub fn in_version(self, version: u8) -> Self {
        if version >= TAGGED_FRAMES {
            return self;
        }

        let answer = match self {
            Self::Offer(None) => Self::Resumable(None),
            // A topic with presence is named twice.
            Self::Offer(Some(ResumeOffer {
                topics,
                with_presence,
                decisions,
            })) => Self::ResumableWith([topics, with_presence].concat(), decisions),
            Self::HandOver(missed, state) => {
                let missed = forms::Missed {
                    complete: missed.complete,
                    tails: missed.tails,
                    since: missed.since,
                    known_at: missed.known_at,
                    before: Vec::new(),
                };
                let state = forms::ClientState {
                    has_missed: state.has_missed,
                    decisions: state.decisions,
                };
                Self::ResumedWith(missed, state)
            }
            Self::LastEvent(event) => Self::Cached(event.map(Into::into)),
            Self::Subscribers {
                version,
                count,
                members,
                ..
            } => Self::Presence {
                version,
                count,
                members: members.map(|all| all.into_iter().map(|of| of.member).collect()),
            },
            answer => answer,
        };

        match answer {
            Self::ResumableWith(topics, _) if version < CLIENT_STATES => {
                Self::Resumable(Some(topics))
            }
            Self::ResumedWith(missed, _) if version < CLIENT_STATES => Self::Resumed(missed),
            answer => answer,
        }
    }
}

impl From<QueryAnswer> for GatewayAnswer {
    fn from(frame: QueryAnswer) -> Self {
        let (QueryAnswer::Tagged(response) | QueryAnswer::Positional(response)) = frame;

        match response.answer {
            Self::Resumable(named) => {
                Self::Offer(named.map(|named| offer(named, TopicDecisions::new())))
            }
            Self::ResumableWith(named, decisions) => Self::Offer(Some(offer(named, decisions))),
            // Such a gateway does not know whether a push is missing.
            Self::Resumed(missed) => hand_over(
                missed,
                forms::ClientState {
                    has_missed: true,
                    ..Default::default()
                },
            ),
            Self::ResumedWith(missed, state) => hand_over(missed, state),
            Self::Cached(event) => Self::LastEvent(event.map(Into::into)),
            Self::Presence {
                version,
                count,
                members,
            } => Self::Subscribers {
                version,
                count,
                members: members.map(|all| all.into_iter().map(Into::into).collect()),
                left: None,
                cursor: None,
            },
            answer => answer,
        }
    }
}

fn offer(named: Vec<Arc<str>>, decisions: TopicDecisions) -> ResumeOffer {
    // The second mention of a topic says that it has presence.
    let mut met = HashSet::new();
    let (topics, with_presence) = named
        .into_iter()
        .partition(|topic| met.insert(Arc::clone(topic)));

    ResumeOffer {
        topics,
        with_presence,
        decisions,
    }
}

fn hand_over(missed: forms::Missed, state: forms::ClientState) -> GatewayAnswer {
    let missed = Missed {
        complete: missed.complete,
        tails: missed.tails,
        since: missed.since,
        known_at: missed.known_at,
        before: Vec::new(),
    };
    let state = ClientState {
        has_missed: state.has_missed,
        decisions: state.decisions,
        keyed: Vec::new(),
    };

    GatewayAnswer::HandOver(missed, state)
}

impl From<forms::CachedEvent> for CachedEvent {
    fn from(event: forms::CachedEvent) -> Self {
        Self {
            message: Arc::new((&*event.message).into()),
            at_ms: event.at_ms,
        }
    }
}

impl From<CachedEvent> for forms::CachedEvent {
    fn from(event: CachedEvent) -> Self {
        Self {
            message: Arc::new((&*event.message).into()),
            at_ms: event.at_ms,
        }
    }
}
