//! Frames about the members of topics.

use switchboard_directory::{AppMemberRules, MemberRule, MemberRuleChange};
use switchboard_wire::peer::{RoomList, RoomLists};
use switchboard_wire::watch::MemberRuleChanges;

use super::*;

#[test]
fn member_rules_in_a_watch_keep_their_form() {
    let rule = MemberRule {
        name: "rooms".into(),
        topics: vec!["room:*".into()],
        grace_ms: 1000,
        since: 7,
    };
    let rules = AppMemberRules {
        app: "".into(),
        version: 8,
        rules: vec![Arc::new(rule)],
    };
    let changes = MemberRuleChanges {
        anew: true,
        more: false,
        changes: vec![
            MemberRuleChange::Put(Arc::new(rules)),
            MemberRuleChange::Removed("shop".into()),
            MemberRuleChange::Version(9),
            MemberRuleChange::Limit(10),
        ],
    };
    check_frame("member-rules-15.hex", &WatchMessage::MemberRules(changes));
}

#[test]
fn the_lists_of_rooms_keep_their_form() {
    let request = DirectoryRequest::Rooms(vec!["room:7".into()]);
    check("rooms-request-16.hex", &[request]);

    let users = RoomList::Users(vec!["zoe".into(), "ann".into()]);
    let rooms = vec![users, RoomList::NoRule, RoomList::TooLarge];
    let answer = Answer::Rooms(RoomLists { revision: 9, rooms });
    check("rooms-answer-16.hex", &[answer]);
}
