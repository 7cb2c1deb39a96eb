//! Confirmed positions of inboxes, and the timers of their unconfirmed messages.
//!
//! An inbox has at most one timer, for its oldest message that is neither confirmed nor reported.
//! The timer is a record of its own. So an inbox costs nothing before its time, and the eviction of
//! its messages or its head loses no report.

use redb::{Error, ReadableTable};
use switchboard_wire::inbox::{
    Confirmation, Confirmed, OverdueInbox, OverdueMessages, OverduePage,
};
use switchboard_wire::stored::Position;

use super::records::{
    DUE_PREFIX, Head, Inbox, MessageSummary, Raw, decode, encode, get, head_key, message_key,
    stream_key, timer_key,
};
use super::streams::{StreamWriter, between, messages, ms};

impl Head {
    /// Confirmations of an inbox. Without a state of its own, it is confirmed up to its end.
    pub(super) fn confirmed(&self) -> Confirmed {
        let inbox = self.marks.inbox.unwrap_or(Inbox::at(self.position));
        Confirmed {
            position: inbox.confirmed,
            unconfirmed: inbox.unconfirmed,
        }
    }

    /// Counts a message that has entered the stream, unless it is a deleted one.
    pub(super) fn note_added(&mut self, offset: u64, body: &[u8]) {
        if let Some(inbox) = self.inbox_awaiting(offset, body) {
            inbox.unconfirmed += 1;
        }
    }

    /// The same for a message that has left the stream.
    pub(super) fn note_removed(&mut self, offset: u64, body: &[u8]) {
        if let Some(inbox) = self.inbox_awaiting(offset, body) {
            inbox.unconfirmed = inbox.unconfirmed.saturating_sub(1);
        }
    }

    fn inbox_awaiting(&mut self, offset: u64, body: &[u8]) -> Option<&mut Inbox> {
        let inbox = self.marks.inbox.as_mut()?;
        (offset > inbox.confirmed.offset && !body.is_empty()).then_some(inbox)
    }

    /// Position before the retained messages, if one of those before it may need a report.
    fn dropped(&self, inbox: &Inbox) -> Option<Position> {
        Some(self.start()).filter(|start| start.offset > inbox.settled())
    }
}

/// Messages after an offset that are not deleted.
fn live_messages<'t>(
    table: &'t impl ReadableTable<Raw, Raw>,
    head: &Head,
    after: u64,
) -> Result<impl DoubleEndedIterator<Item = Result<MessageSummary, Error>> + 't, Error> {
    let range: redb::Range<'t, Raw, Raw> = messages(table, head, after + 1)?;
    let summaries = range.map(|found| MessageSummary::of(found?.1.value()));
    Ok(summaries.filter(|found| !found.as_ref().is_ok_and(|message| message.is_deleted)))
}

/// Inboxes whose timers have run out, the earliest first.
pub(super) fn overdue(
    table: &impl ReadableTable<Raw, Raw>,
    count_max: u32,
    now_ms: u64,
) -> Result<OverduePage, Error> {
    let mut timers = between(table, &timer_key(0, &[]), &timer_key(now_ms + 1, &[]))?;
    let mut inboxes = Vec::new();

    for found in timers.by_ref().take(count_max as usize) {
        let (key, first) = found?;
        let (time, name) = key.value().split_at(DUE_PREFIX);
        let due_ms = u64::from_be_bytes(time[1..].try_into().expect("a time has 8 bytes"));

        let head = get::<Head>(table, name)?;
        let inbox = head.as_ref().and_then(|head| head.marks.inbox);
        let messages = match head.zip(inbox) {
            Some((head, inbox)) if inbox.due_ms == Some(due_ms) => {
                overdue_messages(table, &head, &inbox, now_ms)?
            }
            // The timer has outlived its head.
            _ => Some(OverdueMessages {
                position: decode(first.value())?,
                count: 0,
            }),
        };
        inboxes.push(OverdueInbox {
            key: stream_key(name).into(),
            due_ms,
            messages,
        });
    }

    let has_more = timers.next().is_some();
    Ok(OverduePage { inboxes, has_more })
}

fn overdue_messages(
    table: &impl ReadableTable<Raw, Raw>,
    head: &Head,
    inbox: &Inbox,
    now_ms: u64,
) -> Result<Option<OverdueMessages>, Error> {
    let mut count = inbox.unconfirmed;
    for message in live_messages(table, head, inbox.settled())?.rev() {
        let MessageSummary { link, at_ms, .. } = message?;
        if at_ms + ms(inbox.delay_s) <= now_ms {
            let position = link.position;
            return Ok(Some(OverdueMessages { position, count }));
        }
        count = count.saturating_sub(1);
    }

    let dropped = head.dropped(inbox);
    Ok(dropped.map(|position| OverdueMessages { position, count }))
}

impl StreamWriter<'_> {
    /// Has the newest message reported after a delay, unless an earlier timer runs.
    pub(super) fn await_confirmation(
        &mut self,
        name: &[u8],
        head: &mut Head,
        delay_s: u32,
    ) -> Result<(), Error> {
        let Some(inbox) = &mut head.marks.inbox else {
            return Ok(());
        };

        inbox.delay_s = delay_s;
        let due_ms = self.now_ms + ms(delay_s);
        if inbox.due_ms.is_none_or(|earlier| earlier > due_ms) {
            self.start_timer(name, inbox, due_ms, head.position)?;
        }
        Ok(())
    }

    /// Returns the state afterwards; `None` if the inbox has no such position.
    pub(super) fn confirm(&mut self, request: &Confirmation) -> Result<Option<Confirmed>, Error> {
        let name = head_key(&request.stream.key);
        let Some(mut head) = get::<Head>(&self.records.table, &name)? else {
            return Ok(None);
        };

        if request.position.offset > head.confirmed().position.offset {
            if !self.has_position(&head, request.position)? {
                return Ok(None);
            }
            self.confirm_up_to(&name, &mut head, request.position)?;
            self.save(&name, &mut head)?;
        }
        Ok(Some(head.confirmed()))
    }

    /// Whether a position is of this stream, as far as the retained messages tell.
    fn has_position(&self, head: &Head, position: Position) -> Result<bool, Error> {
        if position == head.position || position.offset < head.start().offset {
            return Ok(true);
        }

        let first = message_key(head.number, position.offset);
        let last = message_key(head.number, position.offset + 1);
        for found in between(&self.records.table, &first, &last)? {
            let link = MessageSummary::of(found?.1.value())?.link;
            if [link.position, link.previous()].contains(&position) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Moves the confirmed position forward.
    pub(super) fn confirm_up_to(
        &mut self,
        name: &[u8],
        head: &mut Head,
        position: Position,
    ) -> Result<(), Error> {
        let Some(mut inbox) = head.marks.inbox else {
            return Ok(());
        };

        if position == head.position {
            inbox.unconfirmed = 0;
        } else {
            for message in live_messages(&self.records.table, head, inbox.confirmed.offset)? {
                if message?.link.position.offset > position.offset {
                    break;
                }
                inbox.unconfirmed = inbox.unconfirmed.saturating_sub(1);
            }
        }

        inbox.confirmed = position;
        self.move_timer(name, head, inbox)
    }

    /// Records that the messages of a timer have been reported.
    pub(super) fn mark_reported(&mut self, overdue: &OverdueInbox) -> Result<(), Error> {
        let name = head_key(&overdue.key);
        let head = get::<Head>(&self.records.table, &name)?;
        let inbox = head.as_ref().and_then(|head| head.marks.inbox);
        if inbox.and_then(|inbox| inbox.due_ms) != Some(overdue.due_ms) {
            self.records.remove(&timer_key(overdue.due_ms, &name))?;
        }

        let Some((mut head, mut inbox)) = head.zip(inbox) else {
            return Ok(());
        };
        if let Some(messages) = overdue.messages {
            inbox.reported = inbox.reported.max(messages.position.offset);
        }
        self.move_timer(&name, &mut head, inbox)?;
        self.save(&name, &mut head)
    }

    /// Gives a head this state. A running timer moves on to the next message that needs one.
    fn move_timer(&mut self, name: &[u8], head: &mut Head, mut inbox: Inbox) -> Result<(), Error> {
        if inbox.due_ms.is_some() && head.dropped(&inbox).is_none() {
            let next = live_messages(&self.records.table, head, inbox.settled())?.next();
            match next.transpose()? {
                Some(MessageSummary { link, at_ms, .. }) => {
                    let due_ms = at_ms + ms(inbox.delay_s);
                    self.start_timer(name, &mut inbox, due_ms, link.position)?;
                }
                None => self.stop_timer(name, &mut inbox)?,
            }
        }

        head.marks.inbox = Some(inbox);
        Ok(())
    }

    fn start_timer(
        &mut self,
        name: &[u8],
        inbox: &mut Inbox,
        due_ms: u64,
        message: Position,
    ) -> Result<(), Error> {
        self.stop_timer(name, inbox)?;
        inbox.due_ms = Some(due_ms);
        self.records
            .put(&timer_key(due_ms, name), &encode(&message))
    }

    pub(super) fn stop_timer(&mut self, name: &[u8], inbox: &mut Inbox) -> Result<(), Error> {
        match inbox.due_ms.take() {
            Some(due_ms) => self.records.remove(&timer_key(due_ms, name)),
            None => Ok(()),
        }
    }
}
