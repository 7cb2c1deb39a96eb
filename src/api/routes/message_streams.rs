//! Route that lists the largest streams of the message store, and the room of each app.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use switchboard_deadline::Deadline;
use switchboard_directory::limits::DEFAULT_APP;
use switchboard_directory::{AppRules, MessageRules, Role, StreamKind, StreamName, scope};
use switchboard_push::view::LINEARIZE_MAX;
use switchboard_wire::http::{AppStreams, StreamDetails, StreamList};
use switchboard_wire::survey::{AppSize, StreamSize, Survey, SurveyQuery};

use crate::extract::request::Query;
use crate::extract::tenant::Tenant;
use crate::route::{Route, Success, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error, answer};

/// Default number of streams.
const PAGE: usize = 100;

/// Time after which a survey begins no further step. It suffices for millions of streams.
const SURVEY_WITHIN: Duration = Duration::from_secs(8);

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Admin, Reach::All),
    description: "Shows all apps, unless the request or its key names one.",
    parameters: &[&[parameter::LIMIT]],
    answers: &[Success::json::<StreamList>(
        200,
        "The largest streams, and the sums of each app.",
    )],
    ..Route::new("GET", "/v1/message-streams", |request, api| {
        list.call(request, api)
    })
    .named(
        "listMessageStreams",
        "List the largest streams of stored messages",
    )
}];

/// `GET /v1/message-streams?limit=`
async fn list(State(api): State<Api>, tenant: Tenant, query: Query) -> Result<Response, Error> {
    let count_max = u32::try_from(query.limit(PAGE, api.limits.page_max)?).unwrap_or(u32::MAX);

    // The store also answers without a majority. Only the names of the latest apps may then lack.
    let confirmed = api.backend.view().refresh(LINEARIZE_MAX).await;
    let rules = api.backend.view().message_rules();
    let prefix = if tenant.is_named() {
        rules
            .of_app(tenant.app())
            .map(|of_app| StreamName::app_part(of_app.generation) + ":")
    } else {
        rules.store().map(|_| String::new())
    };

    let survey = match prefix {
        Some(prefix) => survey(&api, prefix, count_max).await?,
        None => confirmed.map(|()| Survey::default())?,
    };
    Ok(answer::json(StatusCode::OK, &described(&survey, &rules)))
}

async fn survey(api: &Api, prefix: String, count_max: u32) -> Result<Survey, Error> {
    let deadline = Deadline::after(SURVEY_WITHIN);
    let mut survey = Survey::default();
    loop {
        let query = SurveyQuery {
            prefix: prefix.clone(),
            count_max,
            cursor: survey.next.take(),
        };
        let step = api
            .backend
            .store()
            .survey(query)
            .await
            .map_err(|error| Error::of_store_read(&error))?;

        survey.merge(step, count_max);
        if survey.next.is_none() || deadline.has_passed() {
            return Ok(survey);
        }
    }
}

/// Survey with the names of apps, users and topics. Streams of no known app show only as one sum.
fn described(survey: &Survey, rules: &MessageRules) -> StreamList {
    let by_part: BTreeMap<String, &AppRules> = rules
        .apps()
        .map(|of_app| (StreamName::app_part(of_app.generation), &**of_app))
        .collect();

    let mut sums = BTreeMap::<Option<&str>, AppSize>::new();
    for (part, size) in &survey.apps {
        let app = by_part
            .get(part)
            .map(|of_app| of_app.id().unwrap_or(DEFAULT_APP));
        sums.entry(app).or_default().add(*size);
    }
    let sum = |(app, size): (Option<&str>, AppSize)| AppStreams {
        app: app.map(str::to_owned),
        streams: size.streams,
        messages: size.messages,
        bytes: size.bytes,
    };
    let mut apps: Vec<AppStreams> = sums.into_iter().map(sum).collect();
    apps.sort_by_key(|app| Reverse(app.bytes));

    let details = |size: &StreamSize| {
        let StreamName {
            generation,
            kind,
            name,
        } = StreamName::parse(&size.key)?;
        let app = by_part.get(&StreamName::app_part(generation))?.id();
        Some(StreamDetails {
            app: app.unwrap_or(DEFAULT_APP).to_owned(),
            user: (kind == StreamKind::Inbox).then(|| name.to_owned()),
            topic: (kind == StreamKind::Topic).then(|| name.to_owned()),
            rule: rules
                .rule(kind, &scope::stored(app, name))
                .map(|rule| scope::bare(&rule.name).to_owned()),
            messages: size.messages,
            bytes: size.bytes,
        })
    };

    StreamList {
        streams: survey.largest.iter().filter_map(details).collect(),
        apps,
        complete: survey.next.is_none(),
    }
}
