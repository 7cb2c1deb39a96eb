//! Drains of gateways. A drained gateway accepts no clients and moves its own to other gateways.
//! The directory stores the drain and its plan; the gateway carries the plan out.
//!
//! A drain belongs to the name of a gateway: a gateway that restarts is still drained, until the
//! drain is lifted. If a process drains itself because it is about to end, the drain ends with its
//! session, and so does any drain of a server.

use std::sync::Arc;

use super::command::{Drain, DrainPlan};
use super::ids::{Epoch, Revision};
use super::limits::{DRAIN_TARGETS_MAX, is_name};
use super::outcome::{DrainMark, DrainRefused, Event};
use super::state::Directory;

impl Directory {
    /// Drains a gateway, and returns the revision since which it is drained. A new drain replaces
    /// the former one, except that the drain of a process does not replace that of an operator.
    pub(super) fn drain(
        &mut self,
        drain: &Drain,
        events: &mut Vec<Event>,
    ) -> Result<Revision, DrainRefused> {
        let Drain {
            gateway,
            session,
            plan,
        } = drain;
        check(plan)?;

        let incumbent = self.gateways.get(gateway).ok_or(DrainRefused::Unknown)?;
        if let Some(session) = session {
            if incumbent.epoch != *session || !self.sessions.contains_key(session) {
                return Err(DrainRefused::Fenced);
            }
            // The drain of an operator has no session, and has to outlast this process.
            if let Some(former) = self.drains.get(gateway)
                && former.session.is_none()
            {
                return Ok(former.since);
            }
        }

        let mark = DrainMark {
            since: self.revision,
            session: *session,
            plan: plan.clone(),
        };
        self.drains.insert(Arc::clone(gateway), mark.clone());
        events.push(self.drain_event(gateway, Some(mark)));
        Ok(self.revision)
    }

    /// Lifts the drain of a gateway, and returns whether there was one.
    pub(super) fn undrain(
        &mut self,
        gateway: &Arc<str>,
        events: &mut Vec<Event>,
    ) -> Result<bool, DrainRefused> {
        if !self.gateways.contains_key(gateway) {
            return Err(DrainRefused::Unknown);
        }

        let existed = self.drains.remove(gateway).is_some();
        if existed {
            events.push(self.drain_event(gateway, None));
        }
        Ok(existed)
    }

    /// Removes the drain that the process of an ended session had set for itself.
    pub(super) fn end_drain(&mut self, gateway: &Arc<str>, epoch: Epoch) {
        if let Some(mark) = self.drains.get(gateway)
            && mark.session == Some(epoch)
        {
            self.drains.remove(gateway);
        }
    }

    /// Whether a session is live and its gateway drained. The connections of such a session block
    /// no newcomer.
    pub fn is_drained(&self, epoch: Epoch) -> bool {
        !self.drains.is_empty()
            && self
                .sessions
                .get(&epoch)
                .is_some_and(|alive| self.drains.contains_key(&alive.session.gateway))
    }

    fn drain_event(&self, gateway: &Arc<str>, mark: Option<DrainMark>) -> Event {
        let epoch = self.gateways.get(gateway).map(|incumbent| incumbent.epoch);
        let epoch = epoch.filter(|epoch| self.sessions.contains_key(epoch));
        Event::Drained {
            gateway: Arc::clone(gateway),
            epoch,
            mark,
        }
    }

    /// Checks that each drain has a known gateway, and that those of a process have its live
    /// session.
    pub(super) fn check_drains(&self) -> Result<(), String> {
        let is_wrong = |(gateway, mark): &(&Arc<str>, &DrainMark)| {
            let incumbent = self.gateways.get(*gateway);
            let of_live = |session| {
                incumbent.is_some_and(|incumbent| incumbent.epoch == session)
                    && self.sessions.contains_key(&session)
            };
            incumbent.is_none()
                || mark.since > self.revision
                || mark.session.is_some_and(|session| !of_live(session))
                || check(&mark.plan).is_err()
        };

        match self.drains.iter().find(is_wrong) {
            Some((gateway, mark)) => {
                Err(format!("gateway {gateway} can't be drained so: {mark:?}"))
            }
            None => Ok(()),
        }
    }
}

fn check(plan: &DrainPlan) -> Result<(), DrainRefused> {
    if plan.redirect_to.len() > DRAIN_TARGETS_MAX
        || !plan.redirect_to.iter().all(|name| is_name(name))
    {
        return Err(DrainRefused::Targets);
    }
    Ok(())
}
