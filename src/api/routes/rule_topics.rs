//! Route for the topics of a member rule that have members. Only directory nodes hold them.

use std::sync::Arc;

use axum::extract::State;
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use switchboard_directory::pattern::{Pattern, escape};
use switchboard_directory::{Directory, MemberRule, MemberRules, Role, scope};
use switchboard_wire::http::{ErrorCode, RuleTopics};

use super::cursor::NameCursor;
use super::topics::PAGE;
use crate::answer::RevisionHeaders;
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query, Segment};
use crate::route::{Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Read, Reach::Request),
    parameters: &[parameter::RULE, parameter::PAGE, parameter::OF_READS],
    description: "The read is always linearizable.",
    answers: &[Success::json::<RuleTopics>(200, "Page of topics.")],
    failures: &[failure::NOT_FOUND, failure::TIMEOUT],
    ..Route::new("GET", "/v1/member-rules/{name}/topics", |request, api| {
        get.call(request, api)
    })
    .named(
        "listRuleTopics",
        "List the occupied topics of a member rule",
    )
}];

/// `GET /v1/member-rules/{name}/topics?limit=&cursor=`
async fn get(
    State(api): State<Api>,
    caller: Caller,
    name: Segment,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?.linearizable();
    let name = caller.tenant.stored(&request::name("name", name.text())?);
    let limit = query.limit(PAGE, api.limits.page_max)?;
    let cursor = query.parsed::<NameCursor>("cursor")?;

    fresh.freshen(api.backend.view()).await?;
    if !api.holds_state() {
        find(&api.backend.member_rules(), &name, &caller)?;
        return api.pass_on(&uri, &fresh).await;
    }

    let directory = api.state();
    let rule = find(directory.member_rules(), &name, &caller)?;
    let mut body = page(&directory, &rule, cursor.as_ref(), limit);
    body.complete &= !api.node()?.awaits_processes();
    Ok(RevisionHeaders::revision(body.revision).json(StatusCode::OK, &body))
}

/// Finds a rule, and checks that the caller reaches its topics.
fn find(rules: &MemberRules, name: &str, caller: &Caller) -> Result<Arc<MemberRule>, Error> {
    let of_app = rules.of_app(scope::app_of(name));
    let mut rules = of_app.iter().flat_map(|of_app| &of_app.rules);
    let rule = rules.find(|rule| *rule.name == *name).ok_or_else(|| {
        let why = format!("there is no member rule {}", scope::bare(name));
        Error::new(ErrorCode::NotFound, why)
    })?;

    for text in &rule.topics {
        caller.check_pattern_subscribers(&searched(text))?;
    }
    Ok(Arc::clone(rule))
}

/// Topics that a page searches for a pattern. A cursor can name any of them.
fn searched(text: &str) -> Pattern {
    let pattern = Pattern::new(text);
    if pattern.is_literal() {
        return pattern;
    }
    Pattern::new(&format!("{}*", escape(pattern.prefix())))
}

fn page(
    directory: &Directory,
    rule: &MemberRule,
    cursor: Option<&NameCursor>,
    limit: usize,
) -> RuleTopics {
    let revision = cursor.map_or(directory.revision(), |cursor| cursor.revision);
    let after = cursor.map(|cursor| cursor.after.as_str());
    let found = directory.occupied_topics(rule, after, limit);
    let unreported = directory.unreported_for_rule(rule);

    let mut body = RuleTopics::default();
    scope::bare(&rule.name).clone_into(&mut body.rule);
    body.topics = found.topics;
    body.next_cursor = found
        .next_after
        .map(|after| NameCursor { revision, after }.to_string());
    body.complete = unreported.is_empty();
    body.unknown = unreported.iter().map(ToString::to_string).collect();
    body.revision = revision;
    body
}
