//! Queries to the old gateway of a client, repeated until one deadline.
//!
//! A gateway that stalls keeps its session for a lease, and its replay buffers with it. So every
//! wait of a resume ends after a lease, and no sooner.

use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{Epoch, Session};
use switchboard_push::view::{SessionLoad, View};
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random;
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};
use tokio::time::{Instant, sleep};

use super::ResumeFailure;
use crate::peers::context::PeerContext;
use crate::peers::queries;

/// Time beyond the deadline for the answer of a gateway that has waited as long itself.
pub(super) const ANSWER_MARGIN: Duration = Duration::from_secs(2);

/// Pause before a query is repeated. Its callers share the attempts to connect.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Time for which a gateway counts as silent after its last missed deadline.
const SILENT_FOR: Duration = Duration::from_secs(60);

/// Sessions that let a deadline pass, and have not answered since. Further clients do not wait a
/// lease for them: with a long lease each would give up first, and so never connect.
#[derive(Debug, Default)]
pub(crate) struct SilentGateways(Lock<ExpiringMap<Epoch, (), Instant>>);

impl SilentGateways {
    fn contains(&self, epoch: Epoch) -> bool {
        let mut silent = self.0.lock();
        while silent.pop_expired(Instant::now()).is_some() {}
        silent.get(&epoch).is_some()
    }
}

/// Session of the gateway that a client comes from.
#[derive(Debug)]
pub(super) struct OldGateway {
    pub(super) epoch: Epoch,
    session: Arc<Session>,
}

impl OldGateway {
    /// Finds the gateway with this name. A custom gateway issues no resume tokens.
    pub(super) fn named(context: &PeerContext, name: &str) -> Option<Self> {
        let mut sessions = context.replica.sessions().value.into_iter();
        let SessionLoad { epoch, session, .. } =
            sessions.find(|live| *live.session.gateway == *name)?;
        (session.addresses.peer.is_some() || context.lease.epoch() == Some(epoch))
            .then_some(Self { epoch, session })
    }

    /// Deadline of a step of the resume that begins now: the longer lease of the two gateways.
    pub(super) fn deadline(&self, context: &PeerContext) -> Deadline {
        let lease = Duration::from_millis(self.session.lease_ms.into()).max(context.settings.lease);
        Deadline::after(if context.silent_gateways.contains(self.epoch) {
            Duration::ZERO
        } else {
            lease
        })
    }

    /// Repeats a query until the gateway answers or loses its session, or until the deadline.
    pub(super) async fn ask(
        &self,
        context: &PeerContext,
        ask: &GatewayAsk,
        deadline: Deadline,
    ) -> Result<GatewayAnswer, ResumeFailure> {
        let deadline = deadline.extended(ANSWER_MARGIN);
        let gateway = &self.session.gateway;

        while !deadline.has_passed() {
            let query = queries::ask(
                context,
                self.epoch,
                &self.session,
                ask.clone(),
                deadline.left(),
            );
            if let Some(answer) = query.await {
                context.silent_gateways.0.lock().remove(&self.epoch);
                return Ok(answer);
            }

            if Self::named(context, gateway).is_none_or(|now| now.epoch != self.epoch) {
                return Err(ResumeFailure::GatewayGone);
            }
            sleep(random::jittered(RETRY_PAUSE, 0.3)).await;
        }

        if !context.silent_gateways.contains(self.epoch) {
            tracing::warn!(
                %gateway,
                "clients of this gateway start without replay, because it does not answer"
            );
        }
        context
            .silent_gateways
            .0
            .lock()
            .insert(self.epoch, (), Instant::now() + SILENT_FOR);
        Err(ResumeFailure::NoAnswer)
    }
}
