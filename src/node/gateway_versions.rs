//! Guard against gateways of earlier releases, which would ignore logouts, keys, apps, rules or
//! session streams.
//!
//! The leader refuses the first use of such a feature while a gateway without it has a session, and
//! refuses such a gateway a session while the feature is in use. It learns the protocol version of
//! each gateway from the link on which the session is opened and renewed, so the log needs no new
//! format. Custom gateways have no peer address, see neither tokens nor keys nor apps, and are
//! exempt.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{Command, Directory, Epoch, FORMAT_11, OpenSession, RuleCommand};
use switchboard_raft::Raft;
use switchboard_runtime::lock::Lock;
use switchboard_wire::peer::Failure;
use switchboard_wire::versions::{APPS, KEYS, REVOKES, SESSION_STREAMS, STORED_MESSAGES};
use tokio::sync::{Mutex, MutexGuard};

use crate::log::proposals::{ProposalResult, Proposals};
use crate::log::replicated::ReplicatedDirectory;

/// Longest wait of a new leader for a renewal of every gateway: a whole default lease.
const RENEWALS_WITHIN: Duration = Duration::from_secs(3);

/// Interval at which that wait looks again.
const POLL_EVERY: Duration = Duration::from_millis(20);

/// Maximum gateways that a refusal names.
const NAMED_MAX: usize = 10;

/// Feature that every gateway has to enforce.
struct Feature {
    name: &'static str,
    /// First protocol version with the feature.
    since: u8,
    is_used_by: fn(&Command) -> bool,
    is_in_use: fn(&Directory) -> bool,
}

/// All features, the newest first.
const FEATURES: [Feature; 5] = [
    Feature {
        name: "session streams",
        since: SESSION_STREAMS,
        is_used_by: |command| matches!(command, Command::Attachment(_)),
        // Retained changes outlast the last session stream, and an earlier gateway can't read them.
        is_in_use: |directory| directory.format() >= FORMAT_11,
    },
    Feature {
        name: "message rules",
        since: STORED_MESSAGES,
        is_used_by: |command| match command {
            Command::Rule(RuleCommand::Put { rule, .. }) => !rule.is_preset,
            _ => false,
        },
        // Nobody has asked for the rule of `dev`, so it locks out no gateway.
        is_in_use: |directory| {
            directory
                .message_rules()
                .apps()
                .flat_map(|of_app| &of_app.rules)
                .any(|rule| !rule.is_preset)
        },
    },
    Feature {
        name: "apps",
        since: APPS,
        is_used_by: |command| matches!(command, Command::App(_)),
        // Names of a removed app outlast it.
        is_in_use: Directory::has_had_apps,
    },
    Feature {
        name: "keys",
        since: KEYS,
        is_used_by: |command| matches!(command, Command::PutKey(_)),
        // The first key limits nobody, and nodes get it before the gateways are upgraded.
        is_in_use: |directory| {
            directory
                .keys()
                .any(|key| !directory.was_first_key(&key.hash))
        },
    },
    Feature {
        name: "logouts",
        since: REVOKES,
        is_used_by: |command| matches!(command, Command::RevokeTokens { .. }),
        is_in_use: |directory| directory.revocations().next().is_some(),
    },
];

/// Protocol versions of the gateways with a session.
#[derive(Debug)]
pub(crate) struct GatewayVersions {
    raft: Raft,
    state: Arc<ReplicatedDirectory>,
    proposals: Proposals,
    by_session: Lock<HashMap<Epoch, u8>>,
    /// Held from the check of a first use, or of an earlier gateway, until its entry is applied, so
    /// that neither overlooks the other.
    change_lock: Mutex<()>,
}

impl GatewayVersions {
    pub(crate) fn new(raft: Raft, state: Arc<ReplicatedDirectory>, proposals: Proposals) -> Self {
        Self {
            raft,
            state,
            proposals,
            by_session: Lock::default(),
            change_lock: Mutex::default(),
        }
    }

    /// Proposes a command, unless it is the first use of a feature that a gateway lacks.
    pub(crate) async fn propose(&self, command: Command) -> ProposalResult {
        let used = FEATURES
            .iter()
            .find(|feature| (feature.is_used_by)(&command));
        // While this feature or a newer one is in use, earlier gateways are locked out already.
        let Some(feature) = used.filter(|feature| self.missing(feature.since - 1).is_none()) else {
            return self.proposals.propose(command).await;
        };

        let deadline = Deadline::after(RENEWALS_WITHIN);
        let _guard = self.change_lock.lock().await;
        self.check_all(feature, deadline).await?;
        self.proposals.propose(command).await
    }

    /// Checks that all gateways have a feature. Waits for those that were not heard yet.
    async fn check_all(&self, feature: &Feature, deadline: Deadline) -> Result<(), Failure> {
        loop {
            if self.raft.leadership().borrow().is_none() {
                return Err(Failure::NotLeader { leader: None });
            }

            let earlier =
                self.names(|version| version.is_some_and(|version| version < feature.since));
            let obstacle = match (earlier, self.names(|version| version.is_none())) {
                (Some(names), _) => {
                    format!("{names}: an earlier release runs there; upgrade it or stop it")
                }
                (None, Some(names)) if deadline.has_passed() => {
                    format!("{names}: not heard since this leader started; try again")
                }
                (None, Some(_)) => {
                    tokio::time::sleep(POLL_EVERY).await;
                    continue;
                }
                (None, None) => return Ok(()),
            };

            let why = format!(
                "the first use of {} needs all gateways, so that none ignores them; {obstacle}",
                feature.name
            );
            return Err(Failure::Refused { why });
        }
    }

    /// Names of the gateways whose version is selected, as a list for people.
    fn names(&self, is_selected: impl Fn(Option<u8>) -> bool) -> Option<String> {
        let directory = self.state.read();
        let versions = self.by_session.lock();
        let gateways = directory
            .sessions()
            .filter(|live| live.session.addresses.peer.is_some());
        let mut selected = gateways.filter(|live| is_selected(versions.get(&live.epoch).copied()));

        let mut names: Vec<_> = selected
            .by_ref()
            .take(NAMED_MAX)
            .map(|live| format!("gateway {}", live.session.gateway))
            .collect();
        let more = selected.count();
        if more > 0 {
            names.push(format!("{more} more"));
        }

        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Name of a feature that is in use, and that a gateway with this version lacks.
    fn missing(&self, version: u8) -> Option<&'static str> {
        let mut newer = FEATURES.iter().filter(|feature| feature.since > version);
        newer
            .find(|feature| (feature.is_in_use)(&self.state.read()))
            .map(|feature| feature.name)
    }

    /// Admits a gateway to a session. The caller holds the result until it has called
    /// [`Self::note`].
    ///
    /// # Errors
    /// A sentence for the gateway, if it lacks a feature that is in use.
    pub(crate) async fn admit(
        &self,
        open: &OpenSession,
        version: u8,
    ) -> Result<Option<MutexGuard<'_, ()>>, String> {
        if open.addresses.peer.is_none() || FEATURES.iter().all(|feature| feature.since <= version)
        {
            return Ok(None);
        }

        let guard = self.change_lock.lock().await;
        let Some(feature) = self.missing(version) else {
            return Ok(Some(guard));
        };
        Err(format!(
            "gateway {} runs a release without {feature}, which this cluster uses; upgrade it",
            open.gateway
        ))
    }

    /// Records the version of the gateway that has opened or renewed a session. Returns a feature
    /// that is in use and that the gateway lacks: an earlier leader has admitted it.
    pub(crate) fn note(&self, epoch: Epoch, version: u8) -> Option<&'static str> {
        {
            let directory = self.state.read();
            // Custom gateways have no peer address, and are exempt.
            directory.session(epoch)?.session.addresses.peer.as_ref()?;

            let mut versions = self.by_session.lock();
            // The map grows only here, so this is the time to forget ended sessions.
            if versions.insert(epoch, version).is_none() {
                versions.retain(|epoch, _| directory.session(*epoch).is_some());
            }
        }

        self.missing(version)
    }
}
