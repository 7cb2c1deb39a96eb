//! Connections, topics and their subscribers.

use serde_json::{Map, Value};
use switchboard_wire::http::{ConnectionBody, ConnectionList, MetaAnswer, TopicBody, TopicList, TopicMembers};

use crate::openapi::failure::{FENCED, NOT_FOUND, TIMEOUT};
use crate::openapi::operation::{Answer, Body, Operation};
use crate::openapi::parameter::{IF_META_VERSION, OF_CLOSE, OF_CONNECTIONS, OF_READS, OF_TOPICS, PAGE};

pub(super) const CONNECTIONS: &[Operation] = &[
    Operation {
        parameters: &[OF_CONNECTIONS, PAGE, OF_READS],
        answers: &[Answer::json::<ConnectionList>(200, "Page of connections, ordered by ID.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/connections", "listConnections", "List connections")
    },
    Operation {
        parameters: &[OF_READS],
        answers: &[Answer::json::<ConnectionBody>(200, "The connection with its user.")],
        failures: &[NOT_FOUND, TIMEOUT],
        ..Operation::new("GET", "/v1/connections/{id}", "getConnection", "Look up a connection")
    },
    Operation {
        parameters: &[OF_CLOSE],
        answers: &[Answer::empty(204, "The connection is closed, or will be.")],
        failures: &[NOT_FOUND, TIMEOUT],
        ..Operation::new("DELETE", "/v1/connections/{id}", "disconnectConnection", "Disconnect one connection")
    },
    Operation {
        parameters: &[IF_META_VERSION],
        body: Some(Body::of::<Map<String, Value>>(r#"{"page":"checkout"}"#)),
        answers: &[Answer::json::<MetaAnswer>(200, "New version of the metadata.")],
        failures: &[NOT_FOUND, FENCED, TIMEOUT],
        ..Operation::new("PUT", "/v1/connections/{id}/meta", "setConnectionMeta", "Replace metadata of a connection")
    },
];

pub(super) const TOPICS: &[Operation] = &[
    Operation {
        parameters: &[OF_TOPICS, OF_READS],
        answers: &[Answer::json::<TopicList>(200, "Topics with the most subscribers first.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/topics", "listTopics", "List the largest topics")
    },
    Operation {
        parameters: &[OF_READS],
        answers: &[Answer::json::<TopicBody>(200, "The topic, also one without subscribers.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/topics/{topic}", "getTopic", "Count the subscribers of a topic")
    },
    Operation {
        parameters: &[PAGE, OF_READS],
        answers: &[Answer::json::<TopicMembers>(200, "Page of subscribers.")],
        failures: &[TIMEOUT],
        ..Operation::new("GET", "/v1/topics/{topic}/members", "listTopicMembers", "List the subscribers of a topic")
    },
];
