//! Lookups on a stream without a session. Each has the rights and the answer of its route.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use futures_util::future::join_all;
use serde::Deserialize;
use switchboard_directory::Role;
use switchboard_wire::session_stream::PATH;

use super::frames::{self, Head, Incoming};
use super::open_requests::{OpenRequest, OpenRequests};
use super::outbox::Outbox;
use super::pushes::Responses;
use crate::extract::body_budget;
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::Segment;
use crate::middleware::access;
use crate::routes::push::body::Text;
use crate::routes::users::found::{self, FoundUsers, Gap};
use crate::routes::{connections, topics, users};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

/// Memory of an open lookup for each of its names, beside the name itself, in bytes.
const NAME_OVERHEAD_BYTES: usize = 320;

/// Body of a lookup, with exactly one of its fields.
#[derive(Deserialize)]
struct LookupBody<'a> {
    #[serde(borrow)]
    user: Option<Text<'a>>,
    users: Option<Vec<String>>,
    connection: Option<String>,
    topic: Option<String>,
}

/// Object of a lookup.
pub(super) enum Subject {
    Users(Users),
    Connection(Segment),
    Topic(Segment),
}

/// Stored names of the users of a lookup.
pub(super) enum Users {
    One([Arc<str>; 1]),
    /// Names in order, each once.
    List(Vec<Arc<str>>),
}

/// Lookups of one stream.
pub(super) struct Lookups<'a> {
    pub(super) api: &'a Api,
    pub(super) caller: &'a Caller,
    pub(super) open: &'a OpenRequests,
    pub(super) outbox: &'a Outbox,
}

impl Lookups<'_> {
    /// Checks the lookup of a frame, and opens it. Returns its key and its object.
    pub(super) fn accept(
        &self,
        id: u64,
        head: &Head<'_>,
        frame: &Incoming,
    ) -> Result<(usize, Subject), Error> {
        access::check_rate(self.api, self.caller)?;
        self.caller.check_role(Role::Read)?;

        let subject = self.subject_of(head.body()?)?;
        let names = match &subject {
            Subject::Users(users) => users.names().len(),
            Subject::Connection(_) | Subject::Topic(_) => 1,
        };
        let key = self.open.open(OpenRequest {
            id,
            bytes: head.body_text().map_or(0, str::len) + names * NAME_OVERHEAD_BYTES,
            arrived: frame.arrived,
        })?;
        Ok((key, subject))
    }

    fn subject_of(&self, body: LookupBody<'_>) -> Result<Subject, Error> {
        match (body.user, body.users, body.connection, body.topic) {
            (Some(user), None, None, None) => {
                self.caller.check_user(&user)?;
                let user = self.caller.tenant.user(&user)?;
                Ok(Subject::Users(Users::One([user])))
            }
            (None, Some(list), None, None) => {
                let list = users::checked_list(self.api, self.caller, &list)?;
                Ok(Subject::Users(Users::List(list)))
            }
            (None, None, Some(id), None) => Ok(Subject::Connection(id.into())),
            (None, None, None, Some(topic)) => Ok(Subject::Topic(topic.into())),
            _ => Err(Error::bad_request(
                "user, users, connection, topic: a lookup names exactly one",
            )),
        }
    }

    /// Answers lookups of users with one read round, and one pass through the view.
    pub(super) async fn of_users(&self, fresh: &Freshness, lookups: Vec<(usize, Users)>) {
        let all = lookups.iter().flat_map(|(_, users)| users.names());
        let mut names = Vec::from_iter(all.cloned());
        names.sort_unstable();
        names.dedup();

        let backend = &*self.api.backend;
        let mut found = match found::find_in_memory(backend, fresh, &names).await {
            Ok(found) => found,
            Err(error) => return self.refuse_all(lookups, &error),
        };

        let position = |name: &Arc<str>| names.binary_search(name).expect("all names are listed");
        let later = fresh.after_round();
        let mut positions = Vec::new();
        let mut without_times = Vec::new();
        let mut missing = Vec::new();
        for (key, users) in lookups {
            positions.clear();
            positions.extend(users.names().iter().map(position));
            match positions.iter().map(|at| found.gap(*at)).max() {
                None | Some(Gap::None) => {
                    self.answer_users(key, &users, &found, positions.iter().copied());
                }
                Some(Gap::LastSeen) => without_times.push((key, users)),
                // A node may fail or delay the answer for only this lookup.
                Some(Gap::Everything) => {
                    missing.push(Box::pin(self.of_users_alone(&later, key, users)));
                }
            }
        }

        let with_times = async {
            if without_times.is_empty() {
                return;
            }
            if let Err(error) = found::ask_last_seen(backend, fresh, &mut found).await {
                return self.refuse_all(without_times, &error);
            }
            for (key, users) in without_times {
                self.answer_users(key, &users, &found, users.names().iter().map(position));
            }
        };
        tokio::join!(with_times, join_all(missing));
    }

    async fn of_users_alone(&self, fresh: &Freshness, key: usize, users: Users) {
        let names = users.names();
        match found::find(&*self.api.backend, fresh, names).await {
            Ok(found) => self.answer_users(key, &users, &found.value, 0..names.len()),
            Err(error) => self.refuse(key, error),
        }
    }

    fn answer_users(
        &self,
        key: usize,
        users: &Users,
        found: &FoundUsers<'_>,
        mut positions: impl ExactSizeIterator<Item = usize> + Clone,
    ) {
        let body = match users {
            Users::One(_) => found.user_body(positions.next().expect("the user has a position")),
            Users::List(_) => {
                let oldest = found.oldest_revision(positions.clone());
                let revision = oldest.unwrap_or_else(|| self.api.backend.view().revision());
                found.list_body(positions, revision)
            }
        };

        if !self.outbox.reserve(body.len()) {
            return self.refuse(key, body_budget::no_room_for_answer());
        }
        let id = self.close(key, StatusCode::OK);
        self.outbox
            .tell(frames::response_of(id, StatusCode::OK, &body));
    }

    pub(super) async fn of_connection(&self, fresh: &Freshness, key: usize, id: Segment) {
        let response = async {
            self.check_reach(Reach::Connection, &id).await?;
            connections::look_up(self.api, &self.caller.tenant, &id, fresh).await
        };
        self.respond(key, response.await);
    }

    pub(super) async fn of_topic(&self, fresh: &Freshness, key: usize, topic: Segment) {
        let response = async {
            self.check_reach(Reach::Topic, &topic).await?;
            topics::look_up(self.api, &self.caller.tenant, &topic, fresh).await
        };
        self.respond(key, response.await);
    }

    async fn check_reach(&self, reach: Reach, name: &Segment) -> Result<(), Error> {
        let rule = Rule::of_app(Role::Read, reach);
        access::check_reach(self.api, &rule, self.caller, Some(name)).await
    }

    fn refuse_all(&self, lookups: Vec<(usize, Users)>, error: &Error) {
        for (key, _) in lookups {
            self.refuse(key, error.clone());
        }
    }

    fn refuse(&self, key: usize, error: Error) {
        self.respond(key, Err(error));
    }

    fn respond(&self, key: usize, response: Result<Response, Error>) {
        let status = response
            .as_ref()
            .map_or_else(Error::http_status, Response::status);
        let id = self.close(key, status);
        self.outbox.tell(frames::response(self.api, id, response));
    }

    /// Counts a lookup as a request to the route of the stream, and returns the id of its frame.
    fn close(&self, key: usize, status: StatusCode) -> u64 {
        let OpenRequest { id, arrived, .. } = self.open.close(key);
        let metrics = &self.api.metrics;
        metrics.http_request(PATH, status.as_u16(), arrived.elapsed());
        id
    }
}

impl Users {
    fn names(&self) -> &[Arc<str>] {
        match self {
            Self::One(user) => user,
            Self::List(users) => users,
        }
    }
}
