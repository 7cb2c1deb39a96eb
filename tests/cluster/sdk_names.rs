//! Names that the released SDK has taken from other crates. `cargo-semver-checks` does not follow
//! them, so this file stops compiling when one goes or means another type.

use std::any::TypeId;

use switchboard::client;
use switchboard::client::wire::http;
#[expect(unused_imports, reason = "the import is the check")]
use switchboard::client::{
    AppReplica, Cause, Directory, KeyRing, RevokedTokens, Settings, Stamper, Trouble, WatchStream,
    lease, peer,
};

fn assert_same<A: 'static, B: 'static>() {
    let name = std::any::type_name::<A>();
    assert_eq!(TypeId::of::<A>(), TypeId::of::<B>(), "{name}");
}

#[test]
fn the_bodies_of_the_sdk_are_the_released_types() {
    assert_same::<client::Connection, http::ConnectionBody>();
    assert_same::<client::Disconnect, http::DisconnectBody>();
    assert_same::<client::DisconnectAnswer, http::DisconnectAnswer>();
    assert_same::<client::ErrorCode, http::ErrorCode>();
    assert_same::<client::HandlerError, http::HandlerError>();
    assert_same::<client::MemberRule, http::MemberRuleInfo>();
    assert_same::<client::MessagePage, http::MessagePage>();
    assert_same::<client::MetaAnswer, http::MetaAnswer>();
    assert_same::<client::Owner, http::OwnerBody>();
    assert_same::<client::PushAnswer, http::PushAnswer>();
    assert_same::<client::PushOutcome, http::PushOutcome>();
    assert_same::<client::PushResult, http::PushTarget>();
    assert_same::<client::ReplyError, http::ReplyError>();
    assert_same::<client::StoredMessage, http::StoredMessageBody>();
    assert_same::<client::TargetStatus, http::TargetStatus>();
    assert_same::<client::TopicUsers, http::TopicUsers>();
    assert_same::<client::User, http::UserBody>();
    assert_same::<client::UserPushed, http::UserPushed>();
    assert_same::<client::UsersPushAnswer, http::UsersPushAnswer>();
}
