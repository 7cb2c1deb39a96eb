//! Pages of a load, and stamps with users.

use switchboard_directory::copy::{ConnectionList, read_topics};
use switchboard_wire::frames::WatcherFrame;
use switchboard_wire::pages::{LoadPosition, PageRequest};
use switchboard_wire::watch::{LastSeenAnswer, LastSeenRequest};

use super::*;
use crate::links::watch::load::Load;

#[test]
fn the_frames_of_a_load_keep_their_form() {
    let request = |start| PageRequest { start, pages: 2 };
    let id = ConnectionId {
        epoch: 5,
        serial: 300,
    };
    let requests = [
        Some(LoadPosition::Connections(Some(id))),
        Some(LoadPosition::Topics(Some("room".into()))),
        None,
    ];
    let frames = requests.map(|start| framed::encode(&WatcherFrame::Page(request(start))).to_vec());
    fixture::check(&at("page-requests-16.hex"), &frames.concat());

    let state = Directory::read_from(&mut fixture::read(&at("state-6.hex")).as_slice()).unwrap();
    let mut load = Load::default();
    load.grant(request(Some(LoadPosition::Connections(None))));
    let [connections, topics] = [(); 2].map(|()| load.next_page(&state, 4096).unwrap());
    assert!(!load.is_due());

    let last = ConnectionList::read(&connections.records)
        .unwrap()
        .last_id();
    assert_eq!(last, Some(state.scan(None).last().unwrap().id));
    let members = state.members().pairs().map(|(_, epoch)| epoch);
    let pairs = members.chain(state.topics("").flat_map(|of| of.sessions));
    let read = read_topics(&topics.records).unwrap();
    assert!(!read.is_empty() && read.iter().map(|(_, epoch)| *epoch).eq(pairs));

    check_frame("connection-page-16.hex", &WatchMessage::Page(connections));
    check_frame("topic-page-16.hex", &WatchMessage::Page(topics));
}

#[test]
fn a_stamp_with_users_and_its_answer_keep_their_form() {
    let request = LastSeenRequest {
        stamp: 300,
        users: vec!["alice".into(), "bob".into()],
    };
    let answer = LastSeenAnswer {
        revision: 9,
        times: vec![Some(1_700_000_000_000), None],
    };
    check_frame("last-seen-request-16.hex", &WatcherFrame::LastSeen(request));
    check_frame("last-seen-answer-16.hex", &WatchMessage::LastSeen(answer));
}
