//! Operations of the application on its registrations.

use std::task::{Poll, Waker};

use switchboard_wire::http::TargetStatus;
use switchboard_wire::session_stream::SocketFields;

use super::log::TARGET;
use super::mailbox::{Mailbox, Queued};
use super::topics::Ticket;
use super::{Serial, State};
use crate::registry::options::Usage;
use crate::registry::{Closed, JoinError};

/// Maximum size of a topic in an app. Only the directory knows whether the key selects an app.
const TOPIC_BYTES_MAX: usize = 200;

impl State {
    pub(crate) fn register(&mut self, user: &str, fields: SocketFields, usage: Usage) -> Serial {
        self.latest_serial += 1;
        let serial = self.latest_serial;

        let mut mailbox = Mailbox::default();
        if self.is_closed {
            mailbox.close(Closed::stopped());
        } else if self.session.is_draining && self.closes_at_drain {
            mailbox.close(Closed::drained());
        } else {
            self.session.add(serial, user, fields, usage, self.now);
        }
        self.mailboxes.insert(serial, mailbox);
        serial
    }

    /// Forgets a socket whose registration is dropped.
    pub(crate) fn unregister(&mut self, serial: Serial) {
        self.session.remove(serial, None);
        self.session.give_up(serial);
        self.close_mailbox(serial, Closed::unregistered());
        self.mailboxes.remove(&serial);
        self.waiting.remove(&serial);
    }

    pub(crate) fn connection(&self, serial: Serial) -> Option<String> {
        self.session.connection(serial)
    }

    pub(crate) fn granted(&self, serial: Serial) -> Option<u64> {
        self.session.socket(serial)?.since
    }

    /// Takes the next event of a socket. The lease is checked now, right before the write.
    pub(crate) fn poll_event(
        &mut self,
        serial: Serial,
        waker: &Waker,
    ) -> Poll<Result<Queued, Closed>> {
        loop {
            let mailbox = self.open_mailbox(serial)?;
            let Some(event) = mailbox.pop() else {
                mailbox.add_waker(waker);
                return Poll::Pending;
            };

            let is_fenced = self.is_fenced(serial);
            match event {
                Queued::Push { write, .. } if is_fenced => {
                    self.session.skip(serial);
                    self.end_write(write, TargetStatus::Fenced.into());
                }
                Queued::Call(frame, _) if !self.take_call(frame, is_fenced) => {}
                event => return Poll::Ready(Ok(event)),
            }
        }
    }

    pub(crate) fn poll_closed(&mut self, serial: Serial, waker: &Waker) -> Poll<Closed> {
        match self.open_mailbox(serial) {
            Ok(mailbox) => {
                mailbox.add_waker(waker);
                Poll::Pending
            }
            Err(closed) => Poll::Ready(closed),
        }
    }

    pub(crate) fn poll_may_serve(
        &mut self,
        serial: Serial,
        waker: &Waker,
    ) -> Poll<Result<(), Closed>> {
        let is_done = self.session.admit(serial, self.now);
        self.wait_unless(is_done, serial, waker)
    }

    pub(crate) fn poll_registered(
        &mut self,
        serial: Serial,
        waker: &Waker,
    ) -> Poll<Result<(), Closed>> {
        let is_done = self.session.holds(serial, self.now);
        self.wait_unless(is_done, serial, waker)
    }

    pub(crate) fn join(&mut self, serial: Serial, topic: &str) -> Result<Ticket, JoinError> {
        let is_sized = (1..=TOPIC_BYTES_MAX).contains(&topic.len());
        if !is_sized || topic.contains(char::is_control) {
            let why = format!(
                "a topic has 1 to 128 bytes, in an app up to {TOPIC_BYTES_MAX}, and no control \
                 characters"
            );
            self.log.refusal("topic", &why, self.now);
            return Err(JoinError::Refused(why));
        }
        if topic.contains('*') && !std::mem::replace(&mut self.has_warned_of_pattern, true) {
            tracing::warn!(
                target: TARGET,
                "the topic {topic:?} is no pattern: its subscribers get only the pushes to exactly \
                 this name"
            );
        }

        self.open_mailbox(serial)?;
        self.session
            .join(serial, topic, self.now)
            .ok_or(JoinError::Left)
    }

    pub(crate) fn poll_join(
        &mut self,
        serial: Serial,
        topic: &str,
        ticket: &Ticket,
        waker: &Waker,
    ) -> Poll<Result<(), JoinError>> {
        if let Some(why) = ticket.get() {
            return Poll::Ready(Err(JoinError::Refused(why.clone())));
        }
        self.open_mailbox(serial)?;
        if self.session.topics.current(serial, topic, ticket).is_none() {
            return Poll::Ready(Err(JoinError::Left));
        }

        let is_done = self.session.admit_subscription(serial, topic, self.now);
        self.wait_unless(is_done, serial, waker).map_err(Into::into)
    }

    pub(crate) fn leave(&mut self, serial: Serial, topic: &str) -> bool {
        self.session.leave(serial, topic)
    }

    /// Ends the events of a socket, and fails its pushes and calls.
    pub(super) fn close_mailbox(&mut self, serial: Serial, closed: Closed) {
        let mailbox = self.mailboxes.get_mut(&serial);
        for event in mailbox.map(|m| m.close(closed)).unwrap_or_default() {
            if let Queued::Push { write, .. } = event {
                self.end_write(write, TargetStatus::Gone.into());
            }
        }
        self.disconnect_calls(Some(serial));
    }

    pub(crate) fn end_of(&mut self, serial: Serial) -> Option<Closed> {
        self.open_mailbox(serial).err()
    }

    pub(super) fn open_mailbox(&mut self, serial: Serial) -> Result<&mut Mailbox, Closed> {
        let mailbox = self.mailboxes.get_mut(&serial);
        let mailbox = mailbox.ok_or_else(Closed::unregistered)?;
        match mailbox.closed() {
            Some(closed) => Err(closed.clone()),
            None => Ok(mailbox),
        }
    }

    /// Wakes the task after the next response, unless its wait is over.
    fn wait_unless(
        &mut self,
        is_done: bool,
        serial: Serial,
        waker: &Waker,
    ) -> Poll<Result<(), Closed>> {
        let mailbox = self.open_mailbox(serial)?;
        if is_done {
            return Poll::Ready(Ok(()));
        }

        mailbox.add_waker(waker);
        self.waiting.insert(serial);
        Poll::Pending
    }
}
