//! Operations of the application on its names.

use std::task::{Poll, Waker};

use serde_json::value::RawValue;

use super::session::MetaResponse;
use super::{Serial, State};
use crate::Error;
use crate::registry::Closed;

/// Place of a name in the directory.
#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) connection: String,
    pub(crate) revision: u64,
}

impl State {
    pub(crate) fn names(&self) -> Vec<String> {
        self.session.names()
    }

    /// Waits for the grant of a claim, and for the lease.
    pub(crate) fn poll_grant(
        &mut self,
        serial: Serial,
        waker: &Waker,
    ) -> Poll<Result<Grant, Closed>> {
        self.poll_registered(serial, waker).map_ok(|()| {
            let grant = self.connection(serial).zip(self.granted(serial));
            let (connection, revision) = grant.expect("a registered socket has a grant");
            Grant {
                connection,
                revision,
            }
        })
    }

    /// Whether the directory has accepted a claim, which now waits for the former owner.
    pub(crate) fn awaits_release(&self, serial: Serial) -> bool {
        self.session.is_pending(serial) && self.session.has_lease(self.now)
    }

    /// Whether no other process can have this name yet, even if the name is lost.
    pub(crate) fn may_answer(&self, serial: Serial) -> bool {
        let is_finishing = self.session.is_finishing(serial) && self.session.has_lease(self.now);
        is_finishing || self.session.holds(serial, self.now)
    }

    pub(crate) fn set_meta(
        &mut self,
        serial: Serial,
        meta: Box<RawValue>,
        if_version: Option<u32>,
    ) -> Result<MetaResponse, Error> {
        if self.session.socket(serial).is_none() {
            return Err(Error::argument("the name is lost"));
        }

        let response = self.session.meta_changes.add(serial, meta, if_version);
        response.ok_or_else(|| {
            let why = "too many changes of metadata wait for the directory";
            Error::without_answer(why.to_owned(), false)
        })
    }

    /// Starts the time in which the owner of a lost name can finish. It is half a lease, because
    /// the directory ends a session that ignores a release for a whole one.
    pub(super) fn limit_finishing(&mut self, serial: Serial) {
        if self.session.is_finishing(serial) {
            let deadline = self.now + self.identity.lease / 2;
            self.finishing_deadlines.push_back((deadline, serial));
        }
    }

    /// Unregisters the lost names that the application has kept for too long.
    pub(super) fn give_up_overdue_names(&mut self) {
        while let Some(&(deadline, serial)) = self.finishing_deadlines.front()
            && deadline <= self.now
        {
            self.finishing_deadlines.pop_front();
            self.session.give_up(serial);
        }
    }
}
