//! Claim of a bridge to its topics. Kafka shows the `client.id` of each member to the whole group,
//! so the claim is the end of that id: `;rules=FINGERPRINT;topics=orders,refunds-*`.

use std::fmt;

use rdkafka::ClientContext;
use rdkafka::client::Client;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use super::patterns::{is_pattern, literal_prefix};
use super::{KafkaSettings, native};
use crate::error::{BrokerError, Conflict};
use crate::fingerprint::Fingerprint;

/// Topics that a bridge reads in a group, with its fingerprint.
#[derive(Debug, Clone)]
pub(super) struct Claim {
    group: String,
    fingerprint: Fingerprint,
    /// Names. For a pattern, the text with which all its names begin, and `*`.
    topics: Vec<String>,
}

impl Claim {
    pub(super) fn new(settings: &KafkaSettings, fingerprint: Fingerprint) -> Self {
        let claimed = |topic: &String| {
            let rest = if is_pattern(topic) { "*" } else { "" };
            format!("{}{rest}", literal_prefix(topic))
        };

        Self {
            group: settings.group.clone(),
            fingerprint,
            topics: settings.topics.iter().map(claimed).collect(),
        }
    }

    /// Asks the brokers whether a member of the group contradicts this claim. Blocks.
    pub(super) fn check<C: ClientContext>(&self, client: &Client<C>) -> Result<(), BrokerError> {
        let members = match native::member_client_ids(client, &self.group) {
            Ok(members) => members,
            Err(KafkaError::GroupListFetch(RDKafkaErrorCode::GroupIdNotFound)) => Vec::new(),
            Err(KafkaError::GroupListFetch(RDKafkaErrorCode::UnsupportedFeature)) => {
                tracing::warn!("these brokers can't show whether a group has one set of rules");
                Vec::new()
            }
            Err(error) => return Err(error.into()),
        };

        match members.iter().find_map(|id| self.contested_by(id)) {
            Some(topic) => Err(BrokerError::Conflict(Conflict {
                group: self.group.clone(),
                subject: format!("topic {topic}"),
            })),
            None => Ok(()),
        }
    }

    /// Topic of this claim that the member with this `client.id` reads with other rules.
    fn contested_by(&self, client_id: &str) -> Option<&str> {
        let (_, claim) = client_id.rsplit_once(";rules=")?;
        let (fingerprint, topics) = claim.split_once(";topics=")?;
        if !self
            .fingerprint
            .contradicts(&Fingerprint::parse(fingerprint)?)
        {
            return None;
        }

        let is_shared = |own: &&str| {
            let mut others = topics.split(',');
            others.any(|other| covers(own, other) || covers(other, own))
        };
        self.topics.iter().map(String::as_str).find(is_shared)
    }
}

/// Whether `claimed` includes all names of `other`.
fn covers(claimed: &str, other: &str) -> bool {
    match claimed.strip_suffix('*') {
        Some(prefix) => other.starts_with(prefix),
        None => claimed == other,
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topics = self.topics.join(",");
        write!(f, ";rules={};topics={topics}", self.fingerprint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(rules: &str, destination: Option<&str>, topics: &str) -> Claim {
        Claim {
            group: String::new(),
            fingerprint: Fingerprint::new(rules, destination),
            topics: topics.split(',').map(str::to_owned).collect(),
        }
    }

    #[test]
    fn only_a_known_difference_on_a_shared_topic_is_a_conflict() {
        let own = claim("a", Some("shop"), "orders,refunds-*");
        for (other, contested) in [
            (claim("a", Some("shop"), "orders"), None),
            (claim("a", None, "orders"), None),
            (claim("a", Some("blog"), "orders"), Some("orders")),
            (claim("b", None, "news,orders"), Some("orders")),
            (claim("b", None, "orders-eu,refunds,news*"), None),
            (claim("b", None, "refunds-eu"), Some("refunds-*")),
            (claim("b", None, "ref*"), Some("refunds-*")),
            (claim("b", None, "*"), Some("orders")),
        ] {
            assert_eq!(
                own.contested_by(&format!("id{other}")),
                contested,
                "{other}"
            );
        }
        assert_eq!(own.contested_by("another program"), None);
    }
}
