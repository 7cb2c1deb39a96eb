//! Kafka topic of dead letters, which the bridge creates when it needs it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureRecord, Producer as _};
use rdkafka::types::RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART as UNKNOWN_TOPIC;
use switchboard_deadline::Deadline;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::threads;
use tokio::sync::Mutex;

use super::error_log::ErrorLog;
use super::producer::Producer;
use super::{ANSWER_TIMEOUT, CHECK_EVERY, KafkaSettings, call_blocking};
use crate::delivery::{DeadLetter, DeadLetterFn};
use crate::error::{BrokerError, DeadLetterError};
use crate::message::Content;

/// Start of the name of each group's default topic.
pub(super) const DEFAULT_PREFIX: &str = "switchboard-dead-";

/// Maximum length of the name of a topic.
const NAME_LENGTH_MAX: usize = 249;

/// Maximum size of a dead letter. Kafka's default would refuse what is too large for the API.
const RECORD_BYTES_MAX: &str = "8388608";

/// Default topic of a group, whose name may have characters that no topic can have.
pub(super) fn default_topic(group: &str) -> String {
    let is_illegal = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '.' | '_' | '-');
    let mut name = format!("{DEFAULT_PREFIX}{}", group.replace(is_illegal, "_"));
    name.truncate(NAME_LENGTH_MAX);
    name
}

/// Function that stores the dead letters of a bridge.
pub(super) fn store_fn(settings: &KafkaSettings) -> Result<DeadLetterFn, KafkaError> {
    // The brokers refuse a whole batch for its size, or for one of its records.
    let limits = [
        ("batch.num.messages", "1"),
        ("message.max.bytes", RECORD_BYTES_MAX),
    ];
    let mut admin = settings.client(&[]);
    admin.set("allow.auto.create.topics", "false");

    let topic = Arc::new(DeadLetterTopic {
        name: settings.dead_letter_topic().into(),
        producer: Producer::new(settings, &limits)?,
        admin,
        may_be_missing: AtomicBool::new(true),
        next_creation: Mutex::default(),
        failed_creations: LogThrottle::default(),
    });
    Ok(Arc::new(move |letter| {
        let topic = Arc::clone(&topic);
        async move { topic.store(&letter).await }.boxed()
    }))
}

struct DeadLetterTopic {
    name: Arc<str>,
    producer: Producer,
    /// Configuration of the client that creates the topic.
    admin: ClientConfig,
    may_be_missing: AtomicBool,
    /// Earliest time of the next attempt to create the topic. Letters wait for an attempt.
    next_creation: Mutex<Option<Deadline>>,
    failed_creations: LogThrottle,
}

impl DeadLetterTopic {
    async fn store(&self, letter: &DeadLetter) -> Result<(), DeadLetterError> {
        if self.may_be_missing.load(Ordering::Relaxed) {
            self.provide().await;
        }

        let stored = self.write(letter).await;
        self.may_be_missing
            .store(stored.is_err(), Ordering::Relaxed);
        stored.map_err(|error| DeadLetterError::Kafka {
            topic: Arc::clone(&self.name),
            error,
        })
    }

    /// Writes the record as it was, with its origin and the reason in headers. Of a record that is
    /// too large for the topic, only these headers and its size are written.
    async fn write(&self, DeadLetter { message, reason }: &DeadLetter) -> Result<(), KafkaError> {
        let Content::Payload(payload) = &message.content else {
            unreachable!("only the entries of Redis streams have fields");
        };
        let add = |headers: OwnedHeaders, key: &str, value: &[u8]| {
            let value = Some(value);
            headers.insert(Header { key, value })
        };
        let mut own = OwnedHeaders::new();
        own = add(own, "dead-reason", reason.as_bytes());
        own = add(own, "dead-topic", message.channel.as_bytes());
        own = add(own, "dead-offset", message.place.as_bytes());
        let mut all = own.clone();
        for (name, value) in &message.headers {
            all = add(all, name, value);
        }

        let key = message.key.as_deref();
        let mut written = self.send(key, payload, all.clone()).await;

        // A compacted topic refuses a record without a key, and keeps the last one of each key.
        let origin = format!("{}/{}", message.channel, message.place);
        let origin = Some(origin.as_bytes());
        if key.is_none() && has_failed(&written, RDKafkaErrorCode::InvalidRecord) {
            written = self.send(origin, payload, all).await;
        }
        if has_failed(&written, RDKafkaErrorCode::MessageSizeTooLarge) {
            let size = payload.len().to_string();
            let headers = add(own, "dead-omitted-bytes", size.as_bytes());
            written = self.send(origin, &[], headers).await;
        }
        written
    }

    async fn send(
        &self,
        key: Option<&[u8]>,
        payload: &[u8],
        headers: OwnedHeaders,
    ) -> Result<(), KafkaError> {
        let mut record = FutureRecord::to(&self.name)
            .payload(payload)
            .headers(headers);
        record.key = key;

        let sent = self.producer.client()?.send(record, ANSWER_TIMEOUT).await;
        sent.map(drop).map_err(|(error, _)| error)
    }

    /// Tries to create the topic, unless another letter has just tried it.
    async fn provide(&self) {
        let mut next = self.next_creation.lock().await;
        if next.is_some_and(|next| !next.has_passed()) {
            return;
        }

        if let Err(error) = self.create_if_missing().await
            && self.failed_creations.is_due()
        {
            tracing::warn!(topic = &*self.name, %error, "the topic of dead letters can't be created");
        }
        *next = Some(Deadline::after(CHECK_EVERY));
    }

    async fn create_if_missing(&self) -> Result<(), BrokerError> {
        let admin: AdminClient<ErrorLog> = self.admin.create_with_context(ErrorLog::default())?;
        let name = Arc::clone(&self.name);
        let admin = call_blocking(move || {
            let found = admin.inner().fetch_metadata(Some(&name), ANSWER_TIMEOUT)?;
            let error = found.topics().first().and_then(|topic| topic.error());
            Ok((error == Some(UNKNOWN_TOPIC)).then_some(admin))
        });
        if let Some(admin) = admin.await? {
            let created = create(&admin, &self.name).await;
            threads::run_blocking(move || drop(admin)).await?;
            created?;
        }

        // A producer that has missed the topic would look for it again only after minutes.
        let producer = self.producer.client()?;
        let name = Arc::clone(&self.name);
        call_blocking(move || {
            let found = producer
                .client()
                .fetch_metadata(Some(&name), ANSWER_TIMEOUT);
            found.map(drop)
        })
        .await
    }
}

/// Creates a topic with the brokers' default replication and retention.
async fn create(admin: &AdminClient<ErrorLog>, topic: &str) -> Result<(), KafkaError> {
    let new = NewTopic::new(topic, 1, TopicReplication::Fixed(-1))
        .set("cleanup.policy", "delete")
        .set("max.message.bytes", RECORD_BYTES_MAX);
    let options = AdminOptions::new()
        .request_timeout(Some(ANSWER_TIMEOUT))
        .operation_timeout(Some(ANSWER_TIMEOUT));

    match admin.create_topics(&[new], &options).await?.pop() {
        Some(Err((_, RDKafkaErrorCode::TopicAlreadyExists))) => {}
        Some(Err((_, code))) => return Err(KafkaError::AdminOp(code)),
        _ => tracing::info!(topic, "the bridge has created its topic of dead letters"),
    }
    Ok(())
}

fn has_failed(result: &Result<(), KafkaError>, code: RDKafkaErrorCode) -> bool {
    matches!(result, Err(KafkaError::MessageProduction(own)) if *own == code)
}
