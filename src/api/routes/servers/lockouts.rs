//! Lockouts: refusals that keep servers out of the cluster.
//!
//! A wrong key, role or app fails at every gateway. After any other refusal a server tries its next
//! address, so such refusals count only if they last, and the server has no stream.

use switchboard_push::carrier::REFUSAL_PAUSE_MAX;
use switchboard_runtime::clock::millis;
use switchboard_wire::http::{RefusedStream, StreamRefusalCause};
use switchboard_wire::stream_report::StreamReport;

use super::facts::Facts;
use super::groups::Group;
use crate::diagnosis::phrases::{counted, inert, listed, processes};

/// Age up to which the caller of a refusal counts as still trying, in ms: several of its attempts.
const CURRENT_MS: u64 = 15_000;

/// Attempts from which a caller without a known key counts as a server. Libraries retry at once.
const STRANGER_ATTEMPTS_MIN: u64 = 3;

/// Current refusals of one group with one cause.
pub(super) struct Lockout<'f> {
    pub(super) cause: StreamRefusalCause,
    /// The newest first; never empty.
    refusals: Vec<&'f RefusedStream>,
}

impl<'f> Lockout<'f> {
    /// Lockout of a group. Of several causes the first counts, because a wrong key hides the rest.
    pub(super) fn of(facts: &Facts, group: &Group<'f>) -> Option<Self> {
        let mut refusals = group.refused.clone();
        refusals.retain(|refusal| locks_out(facts, refusal));

        let cause = refusals.iter().map(|refusal| refusal.cause).min()?;
        refusals.retain(|refusal| refusal.cause == cause);
        refusals.sort_by_key(|refusal| refusal.age_ms);
        Some(Self { cause, refusals })
    }

    pub(super) fn attempts(&self) -> u64 {
        self.refusals.iter().map(|refusal| refusal.count).sum()
    }

    /// Sentences about the callers, the answer that they get, and the consequence.
    pub(super) fn text(&self) -> String {
        let refusals = || self.refusals.iter();
        let hosts = refusals().map(|one| one.host.as_deref().unwrap_or(&one.remote));
        let keys = listed(refusals().filter_map(|one| one.key.as_deref()));
        let with_keys = if keys.is_empty() {
            String::new()
        } else {
            format!(" with the key {keys}")
        };

        format!(
            "{} from {}{with_keys} failed at {}: {}. The users of a refused server count as \
             offline and get no pushes, although their sockets may be open.",
            counted(self.attempts(), "attempt"),
            listed(hosts),
            processes(refusals().map(|one| &*one.process)),
            inert(&self.refusals[0].message),
        )
    }

    /// Cause in a few words.
    pub(super) fn reason(&self) -> &'static str {
        match self.cause {
            StreamRefusalCause::Key => "they have no valid key",
            StreamRefusalCause::Role => "their key lacks rights",
            StreamRefusalCause::App => "they have no access to their app",
            StreamRefusalCause::Limit => "a limit is reached",
            StreamRefusalCause::Draining => "their gateways are draining",
            StreamRefusalCause::NameTaken => "their name is taken",
            StreamRefusalCause::NotAGateway => "they call a directory node",
            StreamRefusalCause::Other => "their requests fail",
        }
    }

    pub(super) fn remedy(&self) -> &'static str {
        match self.cause {
            StreamRefusalCause::Key => {
                "Restart the servers with a valid key. `switchboard keys list` shows the keys, and \
                 `switchboard audit` their revocations."
            }
            StreamRefusalCause::Role => {
                "Restart the servers with a key that has the roles gateway and push, and no limit \
                 to users or topics. `switchboard keys create` makes one."
            }
            StreamRefusalCause::App => {
                "Check with `switchboard apps list` that the app exists and is enabled, and give \
                 the servers a key of that app."
            }
            StreamRefusalCause::Limit => {
                "Raise the limit that the refusal names, or give the servers more gateways."
            }
            StreamRefusalCause::Draining => {
                "Lift a drain with `switchboard gateways undrain NAME`, or give the servers the \
                 address of a gateway that is ready."
            }
            StreamRefusalCause::NameTaken => {
                "Give each process a name of its own, or leave the name to the library. The name \
                 of a dead process is free when its lease ends."
            }
            StreamRefusalCause::NotAGateway => {
                "Give the servers the API addresses of gateways. `switchboard gateways` \
                 lists them."
            }
            StreamRefusalCause::Other => {
                "Read the log of a refused server. Check that the directory has a leader, and \
                 that each proxy on the way passes WebSocket upgrades."
            }
        }
    }
}

fn locks_out(facts: &Facts, refusal: &RefusedStream) -> bool {
    match refusal.cause {
        _ if refusal.age_ms > CURRENT_MS => false,
        StreamRefusalCause::Key => refusal.key.is_some() || refusal.count >= STRANGER_ATTEMPTS_MIN,
        StreamRefusalCause::Role | StreamRefusalCause::App => true,
        _ => refusal.lasting_ms >= millis(REFUSAL_PAUSE_MAX) && !has_stream(facts, refusal),
    }
}

/// Whether the refused processes have found another carrier, or still have their former one.
fn has_stream(facts: &Facts, refusal: &RefusedStream) -> bool {
    let is_of_caller = |stream: &&StreamReport| {
        let origin = &stream.origin;
        origin.app == refusal.app
            && origin.key == refusal.key
            && origin.application == refusal.application
            && origin.host == refusal.host
    };
    let streams: Vec<_> = facts.streams.iter().filter(is_of_caller).collect();

    let recent_ms = refusal.age_ms + millis(REFUSAL_PAUSE_MAX);
    if streams.iter().any(|stream| stream.age_ms <= recent_ms) {
        return true;
    }

    let open_pids: Vec<_> = streams
        .iter()
        .filter(|stream| stream.close.is_none_or(|close| close.age_ms <= recent_ms))
        .map(|stream| stream.origin.pid)
        .collect();
    if !refusal.pids.is_empty() {
        let is_open = |pid: &u64| open_pids.contains(&Some(*pid));
        return refusal.pids.iter().all(is_open);
    }

    // Without process IDs, an open stream may be that of the rival for the name or the place.
    let has_rival = matches!(
        refusal.cause,
        StreamRefusalCause::NameTaken | StreamRefusalCause::Limit
    );
    !has_rival && !open_pids.is_empty()
}
