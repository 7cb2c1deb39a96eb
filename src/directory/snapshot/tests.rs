//! Tests of the records that a format and the limits allow.

use super::*;
use crate::Role;
use crate::command::GatewayAddresses;
use crate::limits::{NAME_BYTES_MAX, TEXT_BYTES_MAX};
use crate::outcome::Connection;
use crate::scope::{Membership, stored};
use crate::users::hash_of;

#[test]
fn keys_and_audit_records_survive_in_their_format_and_are_damage_in_an_older_one() {
    let hash = KeyHash::of("a key");
    let put_key = |state: &mut Directory| {
        state.keys.put(Arc::new(ApiKey {
            name: "shop".into(),
            hash,
            roles: vec![Role::Push],
            users: Vec::new(),
            topics: vec!["room:*".into()],
            rate_per_s: 5,
            until_ms: Some(9),
            created_ms: 1,
        }));
    };
    let record_audit = |state: &mut Directory| {
        let key = None;
        let from = "127.0.0.1".into();
        let process = "node 1".into();
        let action = "key.create".into();
        let target = "shop".into();
        let request_id = "r-1".into();
        let record = AuditRecord {
            at_ms: 5,
            key,
            from,
            process,
            action,
            target,
            status: 201,
            request_id,
        };
        state.audit.insert((1, 0), Arc::new(record));
    };
    let put_first = |state: &mut Directory| state.first_keys = Arc::from([hash]);
    let fills: [&dyn Fn(&mut Directory); 3] = [&put_key, &record_audit, &put_first];
    let read = |form: u8, fills: &[&dyn Fn(&mut Directory)]| {
        let mut state = Directory {
            newest_format: form,
            ..Directory::new()
        };
        state.advance(1);
        for fill in fills {
            fill(&mut state);
        }
        let mut bytes = Vec::new();
        state.write_to(&mut bytes).unwrap();
        let read = Directory::read_from(&mut bytes.as_slice()).ok()?;
        assert_eq!(
            (read.digest(), read.check_invariants()),
            (state.digest(), Ok(()))
        );
        Some((
            read.key(&hash).is_some(),
            read.audit_before(None).count(),
            read.was_first_key(&hash),
        ))
    };
    assert_eq!(read(FORMAT_5, &fills), Some((true, 1, true)));
    for fill in fills {
        assert!(read(FORMAT_4, &[fill]).is_none() && read(FORMAT_5, &[fill]).is_some());
    }
}

#[test]
fn texts_beyond_their_limits_are_damage() {
    let read = |user: usize, device: usize, remote: usize, meta: usize| {
        let text = |bytes: usize| Arc::<str>::from("t".repeat(bytes));
        let session = Session {
            attachment: None,
            gateway: "gw-1".into(),
            nonce: "n".into(),
            attempt: 1,
            lease_ms: 3000,
            addresses: GatewayAddresses::default(),
        };
        let connection = Connection {
            user: text(user),
            device: text(device),
            granted: 1,
            connected_at_ms: 5,
            remote: Some(text(remote)),
            meta: Some(text(meta)),
            meta_version: 1,
            claim: None,
        };
        let mut state = Directory::new();
        state.advance(1);
        state.ended.insert(
            1,
            UnreclaimedSession {
                session: Arc::new(session),
                reason: Reason::Died,
                held: 1,
                claims: false,
            },
        );
        state.add_connection(
            ConnectionId {
                epoch: 1,
                serial: 1,
            },
            &connection,
            hash_of(&connection.user),
        );
        let mut bytes = Vec::new();
        state.write_to(&mut bytes).unwrap();
        Directory::read_from(&mut bytes.as_slice())
            .map(|read| read.digest() == state.digest())
            .ok()
    };
    let name = NAME_BYTES_MAX;
    let text = TEXT_BYTES_MAX;
    assert_eq!(read(name, name, text, text), Some(true));
    assert_eq!(read(name + 1, name, text, text), None);
    assert_eq!(read(name, name + 1, text, text), None);
    assert_eq!(read(name, name, text + 1, text), None);
    assert_eq!(read(name, name, text, text + 1), None);
}

/// State of several blocks, with users and topics of two apps in an ended session.
fn state_of_two_apps() -> Directory {
    let mut state = Directory {
        newest_format: FORMAT_6,
        ..Directory::new()
    };
    let session = Session {
        attachment: None,
        gateway: "gw-1".into(),
        nonce: "n".into(),
        attempt: 1,
        lease_ms: 3000,
        addresses: GatewayAddresses::default(),
    };
    let ended = UnreclaimedSession {
        session: Arc::new(session),
        reason: Reason::Died,
        held: 2000,
        claims: false,
    };
    state.advance(1);
    state.ended.insert(1, ended);

    let mut rng = fastrand::Rng::with_seed(1);
    for serial in 0..2000 {
        let name = format!("{:-<100}", rng.u32(0..1000));
        let connection = Connection {
            user: stored(rng.bool().then_some("shop"), &name),
            device: "web".into(),
            granted: 1,
            connected_at_ms: serial,
            remote: None,
            meta: None,
            meta_version: 1,
            claim: None,
        };
        state.add_connection(
            ConnectionId { epoch: 1, serial },
            &connection,
            hash_of(&connection.user),
        );
        state.topics.insert(&connection.user, 1);

        let member = Membership {
            app: "shop",
            channel: "presence-a",
            user: &name,
            info: "{}",
        };
        state.members.insert(&member.topic(), rng.u64(1..4));
    }
    state
}

fn reload(state: &Directory) -> io::Result<Directory> {
    let mut bytes = Vec::new();
    state.write_to(&mut bytes)?;
    Directory::read_from(&mut bytes.as_slice())
}

#[test]
fn the_counts_of_apps_are_derived_across_blocks() {
    let state = state_of_two_apps();
    let read = reload(&state).unwrap();

    assert_eq!(read.digest(), state.digest());
    assert_eq!(read.app_counts, state.app_counts);
    for app in [None, Some("shop")] {
        assert_eq!(read.topic_count_of(app), state.topic_count_of(app));
    }
    read.users.check(&read.pages).unwrap();
    read.topics.check().unwrap();
    read.members.check().unwrap();
}

#[test]
fn records_that_contradict_the_state_are_damage() {
    let intact = state_of_two_apps();
    let assert_damage = |state: &Directory, what| {
        assert_eq!(
            reload(state).unwrap_err().to_string(),
            damaged(what).to_string()
        );
    };

    let mut state = intact.clone();
    state.topics.insert(&"room".into(), 2);
    assert_damage(&state, "a topic has no session");

    state.members.insert(&"room".into(), 1);
    state.topics = intact.topics;
    assert_damage(&state, "a membership can't be read");

    let session = state.ended.remove(&1).unwrap().session;
    assert_damage(&state, "a connection has no session");

    let alive = SessionState {
        last_serial: Some(1998),
        ..SessionState::new(session)
    };
    state.sessions.insert(1, Arc::new(alive));
    assert_damage(&state, "a connection is newer than its session says");
}
