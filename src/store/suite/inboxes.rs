//! Cases for the confirmations of inboxes, and for their timers.

use switchboard_directory::{StreamKind, StreamName};
use switchboard_wire::inbox::{Confirmation, OverdueInbox};
use switchboard_wire::stored::Position;

use super::*;

pub(crate) fn inbox(name: &str) -> Stream {
    let kind = StreamKind::Inbox;
    stream(
        &StreamName {
            generation: 7,
            kind,
            name,
        }
        .key(),
    )
}

pub(crate) fn timed(stream: &Stream, body: &str, delay_s: u32) -> Append {
    Append {
        unconfirmed_after_s: Some(delay_s),
        ..message(stream, body)
    }
}

async fn append_timed<const N: usize>(
    store: &dyn MessageStore,
    stream: &Stream,
    delay_s: u32,
) -> [Position; N] {
    let results = try_append_all(store, vec![timed(stream, "a", delay_s); N]).await;
    std::array::from_fn(|nth| results[nth].clone().unwrap().position)
}

async fn confirm(
    store: &dyn MessageStore,
    stream: &Stream,
    position: Position,
) -> Option<(Position, u64)> {
    let stream = stream.clone();
    let result = store
        .confirm(vec![Confirmation { stream, position }])
        .await
        .remove(0);
    result.unwrap().map(|it| (it.position, it.unconfirmed))
}

async fn state(store: &dyn MessageStore, stream: &Stream) -> (Position, u64) {
    let confirmed = read(store, stream, ReadFrom::Last(0))
        .await
        .confirmed
        .unwrap();
    (confirmed.position, confirmed.unconfirmed)
}

/// Overdue inboxes, once this one is among them.
async fn overdue_with(store: &dyn MessageStore, stream: &Stream) -> Vec<OverdueInbox> {
    let found = poll(patience(), async || {
        let inboxes = store.overdue(100).await.ok()?.inboxes;
        inboxes
            .iter()
            .any(|it| it.key == stream.key)
            .then_some(inboxes)
    });
    found.await.expect("the inbox gets overdue")
}

/// Reports of all inboxes whose timers end before a new one of a second. They are marked.
async fn reports(store: &dyn MessageStore) -> Vec<(Position, u64)> {
    let probe = inbox("probe");
    append_timed::<1>(store, &probe, 1).await;
    let inboxes = overdue_with(store, &probe).await;
    store.mark_reported(inboxes.clone()).await.unwrap();

    let others = inboxes.iter().filter(|it| it.key != probe.key);
    let mut reports = Vec::from_iter(
        others
            .filter_map(|it| it.messages)
            .map(|it| (it.position, it.count)),
    );
    reports.sort_by_key(|(_, count)| *count);
    reports
}

pub(crate) async fn the_confirmed_position_only_grows_and_belongs_to_its_inbox(
    fixture: &mut impl Fixture,
) {
    let store = fixture.store();
    let ann = inbox("ann");
    let (start, unconfirmed) = state(store, &ann).await;
    assert_eq!((start, unconfirmed), (read_all(store, &ann).await.head, 0));
    assert_eq!(read_all(store, &stream("room")).await.confirmed, None);

    let links = append(store, &ann, "a b c").await;
    let [a, b, c] = [0, 1, 2].map(|nth| links[nth].position);
    assert_eq!(state(store, &ann).await, (start, 3));
    assert_eq!(confirm(store, &ann, b).await, Some((b, 1)));
    assert_eq!(confirm(store, &ann, a).await, Some((b, 1)));
    assert_eq!(bodies(&read(store, &ann, ReadFrom::Confirmed).await), ["c"]);

    let ahead = Position {
        offset: c.offset + 1,
        ..c
    };
    for foreign in [ahead, Position { tag: !c.tag, ..c }] {
        assert_eq!(confirm(store, &ann, foreign).await, None);
    }
    assert_eq!(confirm(store, &inbox("nobody"), c).await, None);
    assert_eq!(confirm(store, &ann, c).await, Some((c, 0)));
}

pub(crate) async fn only_unconfirmed_messages_are_overdue_until_they_are_marked(
    fixture: &mut impl Fixture,
) {
    let store = fixture.store();
    let [ann, bob] = ["ann", "bob"].map(inbox);
    append(store, &inbox("without a delay"), "a").await;
    append_timed::<1>(store, &inbox("patient"), 3000).await;
    let [first, _, third] = append_timed(store, &ann, 1).await;
    let [_, of_bob] = append_timed(store, &bob, 1).await;
    confirm(store, &ann, first).await;
    confirm(store, &bob, of_bob).await;

    overdue_with(store, &ann).await;
    assert_eq!(
        reports(store).await,
        [(third, 2)],
        "a search alone ends no timer"
    );
    assert_eq!(reports(store).await, []);
    assert_eq!(state(store, &ann).await, (first, 2));

    // A message that arrives between a search and its mark keeps a timer.
    append_timed::<1>(store, &ann, 1).await;
    let found = overdue_with(store, &ann).await;
    let [late] = append_timed(store, &ann, 1).await;
    store.mark_reported(found).await.unwrap();
    assert_eq!(reports(store).await, [(late, 4)]);
}

pub(crate) async fn an_eviction_confirms_nothing_and_a_delete_does(fixture: &mut impl Fixture) {
    let store = fixture.store();
    let small = Stream {
        retention: Retention { count: 3, ..WIDE },
        ..inbox("ann")
    };
    let (start, _) = state(store, &small).await;
    let [.., fourth, fifth] = append_timed::<5>(store, &small, 1).await;
    assert_eq!(store.delete(small.clone(), Some(fifth)).await, Ok(1));
    assert_eq!(state(store, &small).await, (start, 2));

    let [emptied, moderated] = ["bob", "cy"].map(inbox);
    let [_, end] = append_timed(store, &emptied, 1).await;
    assert_eq!(store.delete(emptied.clone(), None).await, Ok(2));
    assert_eq!(state(store, &emptied).await, (end, 0));
    let [only] = append_timed(store, &moderated, 1).await;
    assert_eq!(store.delete(moderated, Some(only)).await, Ok(1));

    let brief = Stream {
        retention: Retention { age_s: 1, ..WIDE },
        ..inbox("di")
    };
    let [expired] = append_timed(store, &brief, 1).await;
    wait_until("the message expires", async || {
        read_all(store, &brief).await.entries.is_empty()
    })
    .await;

    let found = reports(store).await;
    assert_eq!(
        (found.len(), found[0].0, found[1]),
        (2, expired, (fourth, 2)),
        "{found:?}"
    );
    assert_eq!(reports(store).await, []);
}

pub(crate) async fn timers_survive_a_restart_and_come_in_pages(fixture: &mut impl Fixture) {
    let appends = (0..30).map(|nth| timed(&inbox(&nth.to_string()), "a", 1));
    let results = try_append_all(fixture.store(), appends.collect()).await;
    let mut waiting = Vec::from_iter(results.into_iter().map(|link| link.unwrap().position));
    fixture.stop().await;
    fixture.resume().await;
    let store = fixture.store();
    wait_until_up(store).await;

    wait_until("all inboxes are reported", async || {
        let inboxes = store.overdue(7).await.unwrap().inboxes;
        for inbox in &inboxes {
            let position = inbox.messages.unwrap().position;
            let place = waiting.iter().position(|it| *it == position);
            waiting.swap_remove(place.expect("each inbox is reported once"));
        }
        store.mark_reported(inboxes).await.unwrap();
        waiting.is_empty()
    })
    .await;
}
