//! Routes for single connections and lists of them.

use std::sync::Arc;

use axum::extract::State;
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use serde_json::value::RawValue;
use switchboard_directory::Role;
use switchboard_directory::{ConnectionId, ConnectionNames, Epoch, Revision, scope};
use switchboard_push::view::{AtRevision, FreshnessError, LocatedConnection, View};
use switchboard_runtime::clock;
use switchboard_wire::http::{ConnectionBody, ConnectionList, ErrorCode};

use super::cursor::Cursor;
use super::topics;
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::{Query, Segment};
use crate::extract::tenant::Tenant;
use crate::route::{Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, ApiLimits, Error};

/// Default number of connections per page.
const PAGE: usize = 100;

/// Connections that one step of a search passes at most, under one lock.
const SKIPPED_MAX: usize = 4096;

/// Connections that the step then unpacks.
const STEP: usize = 16;

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Read, Reach::Request),
        parameters: &[
            parameter::OF_CONNECTIONS,
            parameter::PAGE,
            parameter::OF_READS,
        ],
        answers: &[Success::json::<ConnectionList>(
            200,
            "Page of connections, ordered by ID.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/connections", |request, api| {
            list.call(request, api)
        })
        .named("listConnections", "List connections")
    },
    Route {
        rule: Rule::of_app(Role::Read, Reach::Connection),
        parameters: &[parameter::CONNECTION, parameter::OF_READS],
        answers: &[Success::json::<ConnectionBody>(
            200,
            "The connection with its user.",
        )],
        failures: &[failure::NOT_FOUND, failure::TIMEOUT],
        ..Route::new("GET", "/v1/connections/{id}", |request, api| {
            get.call(request, api)
        })
        .named("getConnection", "Look up a connection")
    },
];

/// `GET /v1/connections/{id}`
async fn get(
    State(api): State<Api>,
    tenant: Tenant,
    connection: Segment,
    query: Query,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    look_up(&api, &tenant, &connection, &fresh).await
}

/// Answer to the lookup of a connection.
pub(crate) async fn look_up(
    api: &Api,
    tenant: &Tenant,
    connection: &Segment,
    fresh: &Freshness,
) -> Result<Response, Error> {
    let view = api.backend.view();
    let missing = || {
        Error::new(
            ErrorCode::NotFound,
            format!("there is no connection {}", connection.text()),
        )
    };
    let id = connection.connection()?.ok_or_else(missing)?;

    let read = fresh.read_found(view, view.connection(id)).await?;
    let found = read
        .value
        .filter(|found| tenant.owns(&found.connection.user));
    let found = found.ok_or_else(|| missing().with("as_of_revision", read.revision))?;
    Ok(read.headers.json(StatusCode::OK, &body_with_user(&found)))
}

/// `GET /v1/connections?user=&search=&gateway=&device=&topic=&limit=&cursor=`
async fn list(
    State(api): State<Api>,
    caller: Caller,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let view = api.backend.view();
    let wanted = ConnectionFilter::from_query(&caller.tenant, &query, &api.limits)?;
    wanted.check(&caller, query.text("topic"))?;

    if let Some(topic) = query.text("topic") {
        return of_topic(&api, &fresh, &wanted, &caller.tenant.topic(topic)?).await;
    }

    let look = wanted.page(view, api.limits.page_scan_max);
    let Some(page) = fresh.read_whole(view, look).await? else {
        return api.pass_on(&uri, &fresh).await;
    };

    let mut list = ConnectionList::default();
    list.connections = page.value.found.iter().map(body_with_user).collect();
    list.next_cursor = page.value.next.map(|next| next.to_string());
    list.revision = page.revision;
    Ok(page.headers.json(StatusCode::OK, &list))
}

/// Lists the subscribers of a topic on all gateways that answer. Filters apply after paging, so a
/// page may be short.
async fn of_topic(
    api: &Api,
    fresh: &Freshness,
    wanted: &ConnectionFilter,
    topic: &Arc<str>,
) -> Result<Response, Error> {
    let view = api.backend.view();
    let read = fresh.read_topic(view, topic).await?;
    let page = topics::page(api, &read.value.sessions, topic, wanted.after, wanted.limit).await;

    let mut connections = Vec::with_capacity(page.members.len());
    for member in page.members {
        // The connection may have been closed in the meantime.
        if let Some(found) = view.connection(member.id).await?.value
            && wanted.matches(&found)
        {
            connections.push(body_with_user(&found));
        }
    }

    let next_cursor = page.next.map(|next| Cursor(next).to_string());
    let mut list = ConnectionList::default();
    list.connections = connections;
    list.next_cursor = next_cursor;
    list.unknown = page.unknown;
    list.revision = read.revision;
    Ok(read.headers.json(StatusCode::OK, &list))
}

fn body_with_user(found: &LocatedConnection) -> ConnectionBody {
    let connection = &found.connection;
    let mut body = ConnectionBody::default();
    body.id = found.id.to_string();
    body.user = Some(scope::bare(&connection.user).to_owned());
    body.gateway = found.session.gateway.to_string();
    body.epoch = found.id.epoch;
    body.granted = connection.granted;
    body.device = Some(connection.device.to_string()).filter(|device| !device.is_empty());
    body.connected_at = clock::rfc3339(connection.connected_at_ms);
    body.remote = connection.remote.as_deref().map(str::to_owned);
    body.meta = meta(connection.meta.as_deref());
    body.meta_version = connection.meta_version;
    body
}

fn meta(text: Option<&str>) -> Box<RawValue> {
    let object = text.and_then(|text| RawValue::from_string(text.to_owned()).ok());
    object.unwrap_or_else(|| {
        RawValue::from_string(String::from("{}")).expect("an empty object is JSON")
    })
}

/// Filter and page of a list.
#[derive(Debug)]
struct ConnectionFilter {
    tenant: Tenant,
    /// Start of all stored names of the app.
    app_prefix: Arc<str>,
    user: Option<Arc<str>>,
    /// Start of the user id, as [`folded`] returns it.
    search: Option<String>,
    gateway: Option<String>,
    device: Option<String>,
    after: Option<ConnectionId>,
    limit: usize,
}

/// Page with the cursor of the next one.
struct Page {
    found: Vec<LocatedConnection>,
    next: Option<Cursor>,
}

impl ConnectionFilter {
    fn from_query(tenant: &Tenant, query: &Query, limits: &ApiLimits) -> Result<Self, Error> {
        Ok(Self {
            tenant: tenant.clone(),
            app_prefix: tenant.stored(""),
            user: query
                .text("user")
                .map(|user| tenant.user(user))
                .transpose()?,
            search: query.text("search").map(|start| folded(start).collect()),
            gateway: query.text("gateway").map(str::to_owned),
            device: query.text("device").map(str::to_owned),
            after: query.parsed::<Cursor>("cursor")?.map(|cursor| cursor.0),
            limit: query.limit(PAGE, limits.page_max)?,
        })
    }

    /// Checks that the caller reaches all users and topics in the list.
    fn check(&self, caller: &Caller, topic: Option<&str>) -> Result<(), Error> {
        match (&self.user, topic) {
            (None, None) => caller.check_all(),
            (None, Some(topic)) => caller.check_subscribers(topic),
            (Some(user), None) => caller.check_user(user),
            (Some(user), Some(topic)) => {
                caller.check_user(user)?;
                caller.check_topic(topic)
            }
        }
    }

    fn matches(&self, found: &LocatedConnection) -> bool {
        let names = ConnectionNames {
            user: found.connection.user.as_bytes(),
            device: found.connection.device.as_bytes(),
        };
        self.wants(names) && allows(self.gateway.as_deref(), found.session.gateway.as_bytes())
    }

    /// Whether the filter admits a connection at some gateway. Most searches end at a few bytes.
    fn wants(&self, ConnectionNames { user, device }: ConnectionNames<'_>) -> bool {
        let search = self.search.as_deref();
        let may_match = |name| search.is_none_or(|start| may_begin_with(name, start));
        let matches = |user| {
            self.tenant.owns(user)
                && search.is_none_or(|start| begins_with(scope::bare(user), start))
        };

        allows(self.device.as_deref(), device)
            && allows(self.user.as_deref(), user)
            && without_prefix(user, &self.app_prefix).is_some_and(may_match)
            && str::from_utf8(user).is_ok_and(matches)
    }

    async fn page(
        &self,
        view: &dyn View,
        scan_max: usize,
    ) -> Result<AtRevision<Page>, FreshnessError> {
        Ok(match (&self.user, &self.gateway) {
            (Some(user), _) => self.of_user(view.user(user).await?),
            (None, Some(gateway)) => self.of_gateway(view, gateway, scan_max),
            (None, None) => self.of_all(view, None, scan_max),
        })
    }

    fn of_user(&self, found: AtRevision<Vec<LocatedConnection>>) -> AtRevision<Page> {
        let AtRevision {
            mut value,
            revision,
        } = found;
        value.sort_by_key(|found| found.id);
        value
            .retain(|found| self.after.is_none_or(|after| found.id > after) && self.matches(found));

        let more = value.len() > self.limit;
        value.truncate(self.limit);
        let next = value.last().filter(|_| more).map(|last| Cursor(last.id));
        AtRevision {
            value: Page { found: value, next },
            revision,
        }
    }

    /// A gateway has at most one live session, whose connections are adjacent in the scan.
    fn of_gateway(&self, view: &dyn View, gateway: &str, scan_max: usize) -> AtRevision<Page> {
        let AtRevision { value, revision } = view.sessions();
        let epoch = value
            .iter()
            .find(|live| *live.session.gateway == *gateway)
            .map(|live| live.epoch);
        match epoch {
            Some(epoch) => self.of_all(view, Some(epoch), scan_max),
            None => AtRevision {
                value: Page {
                    found: Vec::new(),
                    next: None,
                },
                revision,
            },
        }
    }

    /// Scans all connections, or those of one session. If a page takes several steps, its revision
    /// is that of the first step, because the page shows at least that state.
    fn of_all(&self, view: &dyn View, only: Option<Epoch>, scan_max: usize) -> AtRevision<Page> {
        let before = only.map(|epoch| ConnectionId {
            epoch: epoch.saturating_sub(1),
            serial: u64::MAX,
        });
        let mut after = self.after.max(before);
        let mut first: Option<Revision> = None;
        let mut found = Vec::new();
        let mut scanned = 0;

        // One connection more than the page holds shows whether there is a next page. Without
        // filters, that takes one step.
        let is_unfiltered = only.is_none()
            && self.search.is_none()
            && self.device.is_none()
            && self.tenant.app().is_none();
        let step = if is_unfiltered { self.limit + 1 } else { STEP };

        let next = 'scan: loop {
            if !is_unfiltered {
                first.get_or_insert_with(|| view.revision());
                let budget = SKIPPED_MAX.min(scan_max - scanned);
                let skipped = view.seek(after, budget, &|names| self.wants(names));
                after = skipped.last.or(after);
                scanned += skipped.count;
            }

            let AtRevision { value, revision } = view.scan(after, step);
            first.get_or_insert(revision);
            scanned += value.len();
            let ended = value.len() < step;

            for candidate in value {
                if only.is_some_and(|epoch| candidate.id.epoch > epoch) {
                    break 'scan None;
                }
                if found.len() == self.limit && self.matches(&candidate) {
                    break 'scan found.last().map(|last: &LocatedConnection| Cursor(last.id));
                }
                after = Some(candidate.id);
                if self.matches(&candidate) {
                    found.push(candidate);
                }
            }

            if ended {
                break None;
            }
            if scanned >= scan_max {
                break after.map(Cursor);
            }
        };

        AtRevision {
            value: Page { found, next },
            revision: first.unwrap_or_else(|| view.revision()),
        }
    }
}

fn allows(wanted: Option<&str>, value: &[u8]) -> bool {
    wanted.is_none_or(|text| text.as_bytes() == value)
}

/// Like `strip_prefix`, which would call `memcmp` for an empty prefix, too.
fn without_prefix<'a>(name: &'a [u8], prefix: &str) -> Option<&'a [u8]> {
    if prefix.is_empty() {
        return Some(name);
    }
    name.strip_prefix(prefix.as_bytes())
}

/// Characters of a text in lower case, without the spaces at its start.
fn folded(text: &str) -> impl Iterator<Item = char> {
    text.trim_start().chars().flat_map(char::to_lowercase)
}

/// Whether the printable ASCII characters at the start of a user id agree with a folded start.
fn may_begin_with(user: &[u8], start: &str) -> bool {
    let printable = user.iter().take_while(|byte| byte.is_ascii_graphic());
    let mut pairs = printable.zip(start.bytes());
    pairs.all(|(byte, wanted)| byte.to_ascii_lowercase() == wanted)
}

/// Whether the folded form of a user id has this start.
fn begins_with(user: &str, start: &str) -> bool {
    let mut user = folded(user);
    start.chars().all(|wanted| user.next() == Some(wanted))
}
