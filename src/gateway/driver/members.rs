//! Beginning and end of the time in which a client makes its user a member of its topics.

use std::sync::Arc;

use switchboard_directory::Reason;
use switchboard_push::view::View;
use switchboard_wire::close::CloseCode;

use super::closing::{self, ResumePolicy};
use super::{DisconnectCause, Driver, Step};
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::Handle;
use crate::connection::reply::SubscriptionError;
use crate::session::registrar::RegistrarCommand;
use crate::session::subscription::UnconfirmedSubscription;

/// Time for which a page that has gone away stays a member, in ms. It covers a reload of 3 s, and
/// with the default grace a closed tab leaves within 6 s.
pub(crate) const RELOAD_MS: u64 = 3500;

impl Driver {
    /// Makes a granted client a member of its first topics. The result has an error for the client
    /// if it has lost some of them to the limit.
    pub(super) async fn admit_member(
        &self,
        handle: &Arc<Handle>,
    ) -> Step<Option<SubscriptionError>> {
        // This precedes the look at the rules. A scan for newer rules then finds the client.
        handle.set_present(!handle.is_ending());

        let topics = self.covered_topics(handle);
        if topics.is_empty() || !handle.has_own_user() {
            return Ok(None);
        }
        Box::pin(self.join_as_member(handle, topics, true)).await
    }

    /// Makes a client that has signed in a member of its topics. It keeps them beyond the limit.
    pub(crate) async fn sign_in_member(&self, handle: &Arc<Handle>, user: &str) -> Step {
        self.table().note_sign_in(handle.serial(), user);

        let topics = self.covered_topics(handle);
        if !topics.is_empty() {
            Box::pin(self.join_as_member(handle, topics, false)).await?;
        }
        Ok(())
    }

    /// Limits the memberships of a detached client to the time of a reload.
    pub(super) fn await_reload(&self, handle: &Handle) {
        if !self.covered_topics(handle).is_empty() {
            let at_ms = self.now_ms() + RELOAD_MS;
            self.table().detached().forfeits(handle.serial(), at_ms);
        }
    }

    /// Ends subscriptions at the request of their client.
    pub(crate) fn unsubscribe_explicitly(&self, handle: &Handle, topics: &[Arc<str>]) {
        self.note_explicit_end(handle, topics);

        let subscriptions = self.table().subscriptions();
        subscriptions.unsubscribe(handle.serial(), topics);
    }

    /// Records that a client leaves all its topics on purpose.
    pub(super) fn note_explicit_close(&self, handle: &Handle) {
        let topics = self.covered_topics(handle);
        if !topics.is_empty() {
            self.note_explicit_end(handle, &topics);
        }
    }

    fn note_explicit_end(&self, handle: &Handle, topics: &[Arc<str>]) {
        // The end concerns all earlier clients, also if the replica does not show their grants yet.
        let granted = handle.grant().map_or(0, |grant| grant.granted);
        let revision = self.replica().revision().max(granted);

        let subscriptions = self.table().subscriptions();
        subscriptions.note_explicit_end(handle.serial(), topics, revision);
    }

    fn covered_topics(&self, handle: &Handle) -> Vec<Arc<str>> {
        let rules = self.replica().directory().member_rules().current();
        if rules.version() == 0 {
            return Vec::new();
        }

        let subscriptions = self.table().subscriptions();
        subscriptions.matching(handle.serial(), |topic| rules.covers(topic))
    }

    /// Waits for the memberships of existing subscriptions. Any failure but the limit closes the
    /// client, like that of a registration.
    async fn join_as_member(
        &self,
        handle: &Arc<Handle>,
        topics: Vec<Arc<str>>,
        is_admission: bool,
    ) -> Step<Option<SubscriptionError>> {
        let (mut request, commit) =
            UnconfirmedSubscription::of_existing(Arc::clone(handle), topics);
        request.is_admission = is_admission;

        let committed = async {
            let command = RegistrarCommand::Subscribe(Box::new(request));
            self.peers.commands.send(command).await.ok()?;
            commit.await.ok()
        };
        let result = tokio::select! {
            biased;
            () = handle.until_ending() => None,
            result = committed => result,
        };
        // The wait has consumed wake-ups.
        handle.wake();

        let close_reason = match result {
            Some(Ok(_)) => return Ok(None),
            Some(Err(error)) if error == SubscriptionError::too_many_memberships() => {
                return Ok(Some(error));
            }
            Some(Err(error)) => CloseReason::because(CloseCode::Overloaded, error.why),
            None => handle
                .close_reason()
                .unwrap_or_else(|| CloseCode::Overloaded.into()),
        };
        Err(DisconnectCause::Closed(close_reason))
    }
}

/// Whether the client itself has closed its socket in order to stay away.
pub(super) fn is_explicit(handle: &Handle, end: &DisconnectCause) -> bool {
    matches!(end, DisconnectCause::Gone(_)) && !stays_member(handle, end)
}

/// Whether a client stays a member after this end, for as long as it keeps its subscriptions.
pub(super) fn stays_member(handle: &Handle, end: &DisconnectCause) -> bool {
    match closing::resume_policy(end) {
        ResumePolicy::No => false,
        ResumePolicy::Yes => closing::reason(end) != Reason::Kicked,
        // A client on its way to another socket closes this one, or takes its place.
        ResumePolicy::WithoutTopics => handle.is_drained() || handle.awaits_hand_over(),
    }
}
