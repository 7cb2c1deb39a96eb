//! Paths and signatures of the released Rust SDKs. The test is that this file compiles.

#![expect(
    unused_imports,
    dead_code,
    reason = "only the compiler reads this file"
)]

use std::time::Duration;

use switchboard::{client as _, directory as _, lease as _, peer as _, wire as _};
use switchboard_client::peer::{
    BrokenStream, Identity, PersistentStream, Reply, RequestStream, Routes, greet,
};
use switchboard_client::wire::client::{ClientFrame, PushTail, ServerFrame};
use switchboard_client::wire::close::CloseCode;
use switchboard_client::wire::http::{WebhookBody, cluster_id, hex};
use switchboard_client::wire::later::{
    APPS, APPS_FRAME, AnyRequest, AppChanges, KEYS, KEYS_FRAME, KeyChange, KeyChanges,
    LATER_REQUEST, LaterRequest, NumberedRequest, REPLIES, REVOCATIONS_FRAME, REVOKES, Revocations,
};
use switchboard_client::wire::peer::{Answer, Failure, Request, RequestBody, WatchFrame};
use switchboard_client::{
    AppReplica, Cause, Directory, KeyRing, RevokedTokens, Settings, Stamper, Trouble, WatchStream,
};

async fn requests(directory: &Directory, stream: &RequestStream<Reply>) -> Result<Answer, Failure> {
    stream
        .send(|id| Request {
            id,
            body: RequestBody::Leases,
        })
        .await;
    stream
        .send(|id| NumberedRequest {
            id,
            request: AnyRequest::First(RequestBody::Cluster),
        })
        .await;
    directory.ask_once(RequestBody::Members).await?;
    directory
        .ask_later(LaterRequest::RemoveApp("shop".into()), Duration::ZERO)
        .await?;
    directory
        .ask(
            RequestBody::Unban {
                user: "alice".into(),
            },
            Duration::ZERO,
        )
        .await
}

fn bodies() -> WebhookBody {
    WebhookBody {
        url: hex(&[1]),
        types: Vec::new(),
        user: None,
        prefix: None,
        offline_after_ms: 0,
        secret: None,
    }
}
