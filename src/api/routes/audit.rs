//! Route for the audit log.

use axum::extract::State;
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use switchboard_directory::Role;
use switchboard_directory::{AuditRecord, Directory, Revision};
use switchboard_push::view::{AtRevision, View};
use switchboard_runtime::clock;
use switchboard_wire::http::{AuditEntry, AuditList, InApp};

use crate::extract::read::Freshness;
use crate::extract::request::Query;
use crate::extract::tenant::Tenant;
use crate::route::{Route, Success, failure, parameter};
use crate::rule::Rule;
use crate::{Api, Error, marks};

/// Default number of entries per page.
const PAGE: usize = 100;

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_all_apps(Role::Admin),
    parameters: &[parameter::OF_AUDIT, parameter::PAGE, parameter::OF_READS],
    answers: &[Success::json::<AuditList<InApp<AuditEntry>>>(
        200,
        "Page of entries, the newest first.",
    )],
    failures: &[failure::TIMEOUT],
    ..Route::new("GET", "/v1/audit", |request, api| list.call(request, api))
        .named("listAudit", "Read the audit log")
}];

/// `GET /v1/audit?limit=&cursor=&key=&user=`
async fn list(
    State(api): State<Api>,
    tenant: Tenant,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let limit = query.limit(PAGE, api.limits.page_max)?;
    let before = query.text("cursor").map(before).transpose()?;
    let key = query.text("key");
    let user = query.text("user");

    if !api.holds_state() {
        return api.pass_on(&uri, &fresh).await;
    }

    let is_wanted = |record: &AuditRecord| {
        key.is_none_or(|key| record.key.as_deref() == Some(key))
            && user.is_none_or(|user| *record.target == *user && record.action.starts_with("user."))
            && (!tenant.is_named() || record.action_and_app().1 == tenant.app())
    };
    let look = |_: &dyn View| page(&api.state(), before, limit, is_wanted);
    let page = fresh.read(api.backend.view(), look).await?;
    Ok(page.headers.json(StatusCode::OK, &page.value))
}

/// One page of entries, and the cursor of the next one.
fn page(
    directory: &Directory,
    before: Option<(Revision, u32)>,
    limit: usize,
    is_wanted: impl Fn(&AuditRecord) -> bool,
) -> AtRevision<AuditList<InApp<AuditEntry>>> {
    let mut records = directory
        .audit_before(before)
        .filter(|(_, record)| is_wanted(record));
    let page: Vec<_> = records.by_ref().take(limit).collect();
    let last = page
        .last()
        .map(|((revision, n), _)| marks::text((*revision, Some(*n))));
    let next_cursor = records.next().and(last);

    let entries = page.into_iter().map(|(_, record)| entry(record)).collect();
    let revision = directory.revision();
    let value = AuditList {
        entries,
        next_cursor,
        revision,
    };
    AtRevision { value, revision }
}

/// Parses a cursor into the position before which its page begins.
fn before(cursor: &str) -> Result<(Revision, u32), Error> {
    match marks::read(cursor) {
        Some(((revision, Some(n)), None)) => Ok((revision, n)),
        _ => Err(Error::bad_request(format!(
            "cursor: {cursor:?} can't be used: pass on an unchanged next_cursor"
        ))),
    }
}

fn entry(record: &AuditRecord) -> InApp<AuditEntry> {
    let (action, app) = record.action_and_app();
    let entry = AuditEntry {
        at: clock::rfc3339(record.at_ms),
        key: record.key.as_deref().map(str::to_owned),
        from: record.from.to_string(),
        process: record.process.to_string(),
        action: action.to_owned(),
        target: record.target.to_string(),
        status: record.status,
        request_id: record.request_id.to_string(),
    };
    InApp::new(app, entry)
}
