//! Requests as the releases 0.1.0 and 0.2.0 name them. Programs match on these enums, so they get
//! no new variants. Each converts into the variant of [`DirectoryRequest`] with the same fields.

#![expect(
    missing_docs,
    reason = "`DirectoryRequest` describes each variant and field"
)]

use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};
use switchboard_directory::{
    ApiKey, App, AuditRecord, Ban, Batch, Disconnect, Drain, Epoch, OpenSession, Reason, Revision,
    Revocation, Webhook,
};

use crate::peer::{GroupChange, Who};
use crate::request::{DirectoryRequest, LATER_REQUEST, RequestFrame};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub id: u64,
    pub body: RequestBody,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestBody {
    OpenSession(OpenSession),
    EndSession {
        epoch: Epoch,
        reason: Reason,
        fenced: bool,
    },
    Batch(Batch),
    Renew {
        epoch: Epoch,
        handled: Revision,
    },
    Disconnect(Disconnect),
    Ban {
        user: Arc<str>,
        ban: Ban,
    },
    Unban {
        user: Arc<str>,
    },
    Drain(Drain),
    Undrain {
        gateway: Arc<str>,
    },
    PutWebhook(Webhook),
    RemoveWebhook(Revision),
    Leases,
    Cluster,
    Members,
    Change(GroupChange),
    Find(Vec<Who>),
    LastSeen {
        users: Vec<Arc<str>>,
        revision: Revision,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LaterRequest {
    RevokeTokens {
        user: Arc<str>,
        revocation: Revocation,
    },
    PutPatientWebhook {
        webhook: Webhook,
        offline_after_ms: u32,
    },
    PutKey(ApiKey),
    RemoveKey {
        name: Arc<str>,
    },
    RecordAudit(Vec<AuditRecord>),
    PutApp(Arc<App>),
    RemoveApp(Arc<str>),
}

impl LaterRequest {
    pub fn since(&self) -> u8 {
        DirectoryRequest::from(self.clone()).since()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AnyRequest {
    First(RequestBody),
    Later(LaterRequest),
}

impl From<RequestBody> for AnyRequest {
    fn from(request: RequestBody) -> Self {
        Self::First(request)
    }
}

impl From<LaterRequest> for AnyRequest {
    fn from(request: LaterRequest) -> Self {
        Self::Later(request)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NumberedRequest {
    pub id: u64,
    pub request: AnyRequest,
}

impl From<Request> for NumberedRequest {
    fn from(Request { id, body }: Request) -> Self {
        Self {
            id,
            request: body.into(),
        }
    }
}

impl Serialize for NumberedRequest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.request {
            AnyRequest::First(request) => (self.id, request).serialize(serializer),
            AnyRequest::Later(request) => (self.id, LATER_REQUEST, request).serialize(serializer),
        }
    }
}

impl NumberedRequest {
    pub fn read(frame: &[u8]) -> postcard::Result<Self> {
        let (id, body) = postcard::take_from_bytes(frame)?;
        let request = match body {
            [LATER_REQUEST, later @ ..] => AnyRequest::Later(postcard::from_bytes(later)?),
            first => AnyRequest::First(postcard::from_bytes(first)?),
        };
        Ok(Self { id, request })
    }
}

impl From<Request> for RequestFrame {
    fn from(Request { id, body }: Request) -> Self {
        Self {
            id,
            request: body.into(),
        }
    }
}

impl From<NumberedRequest> for RequestFrame {
    fn from(NumberedRequest { id, request }: NumberedRequest) -> Self {
        match request {
            AnyRequest::First(request) => Self {
                id,
                request: request.into(),
            },
            AnyRequest::Later(request) => Self {
                id,
                request: request.into(),
            },
        }
    }
}

impl From<RequestBody> for DirectoryRequest {
    fn from(request: RequestBody) -> Self {
        match request {
            RequestBody::OpenSession(value) => Self::OpenSession(value),
            RequestBody::EndSession {
                epoch,
                reason,
                fenced,
            } => Self::EndSession {
                epoch,
                reason,
                fenced,
            },
            RequestBody::Batch(value) => Self::Batch(value),
            RequestBody::Renew { epoch, handled } => Self::Renew { epoch, handled },
            RequestBody::Disconnect(value) => Self::Disconnect(value),
            RequestBody::Ban { user, ban } => Self::Ban { user, ban },
            RequestBody::Unban { user } => Self::Unban { user },
            RequestBody::Drain(value) => Self::Drain(value),
            RequestBody::Undrain { gateway } => Self::Undrain { gateway },
            RequestBody::PutWebhook(value) => Self::PutWebhook(value),
            RequestBody::RemoveWebhook(value) => Self::RemoveWebhook(value),
            RequestBody::Leases => Self::Leases,
            RequestBody::Cluster => Self::Cluster,
            RequestBody::Members => Self::Members,
            RequestBody::Change(value) => Self::Change(value),
            RequestBody::Find(value) => Self::Find(value),
            RequestBody::LastSeen { users, revision } => Self::LastSeen { users, revision },
        }
    }
}

impl From<LaterRequest> for DirectoryRequest {
    fn from(request: LaterRequest) -> Self {
        match request {
            LaterRequest::RevokeTokens { user, revocation } => {
                Self::RevokeTokens { user, revocation }
            }
            LaterRequest::PutPatientWebhook {
                webhook,
                offline_after_ms,
            } => Self::PutDelayedWebhook {
                webhook,
                offline_after_ms,
            },
            LaterRequest::PutKey(value) => Self::PutKey(value),
            LaterRequest::RemoveKey { name } => Self::RemoveKey { name },
            LaterRequest::RecordAudit(value) => Self::RecordAudit(value),
            LaterRequest::PutApp(value) => Self::PutApp(value),
            LaterRequest::RemoveApp(value) => Self::RemoveApp(value),
        }
    }
}
