//! Declaration of a route. The router, the access rules, the checks of parameters and the OpenAPI
//! description follow from it.

pub(crate) mod failure;
pub(crate) mod parameter;

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::Request;
use axum::http::{Method, Uri};
use axum::response::Response;
use futures_util::future::BoxFuture;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use switchboard_directory::Role;

use crate::Api;
use crate::extract::request;
use crate::rule::{Access, Rule, is_goim_path};
use failure::Failure;
use parameter::Parameter;

pub(crate) const JSON: &str = "application/json";

/// Call of a handler of axum.
pub(crate) type Handler = fn(Request, Api) -> BoxFuture<'static, Response>;

/// Routes about one subject.
pub(crate) struct Group {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) routes: &'static [&'static [Route]],
}

impl Group {
    pub(crate) fn routes(&self) -> impl Iterator<Item = &'static Route> + use<> {
        self.routes.iter().copied().flatten()
    }
}

/// Method of a path. Failures that every such route has are not listed.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    pub(crate) handler: Handler,
    pub(crate) rule: Rule,
    /// Rule that takes the place of `rule` for some queries.
    pub(crate) rule_by_query: Option<fn(&Uri) -> Option<&'static Rule>>,
    /// Name of the function in generated clients.
    pub(crate) id: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) description: &'static str,
    /// Parameters in the path, the query and headers, as lists that several routes share.
    pub(crate) parameters: &'static [&'static [Parameter]],
    pub(crate) body: Option<Content>,
    pub(crate) answers: &'static [Success],
    pub(crate) failures: &'static [Failure],
}

impl Route {
    /// Route for administrators of the cluster, with neither parameters nor a body.
    pub(crate) const fn new(method: &'static str, path: &'static str, handler: Handler) -> Self {
        Self {
            method,
            path,
            handler,
            rule: Rule::of_cluster(Role::Admin),
            rule_by_query: None,
            id: "",
            summary: "",
            description: "",
            parameters: &[],
            body: None,
            answers: &[],
            failures: &[],
        }
    }

    /// Names the route for generated clients, and for people.
    pub(crate) const fn named(self, id: &'static str, summary: &'static str) -> Self {
        Self {
            id,
            summary,
            ..self
        }
    }

    /// Rule for a request with this target.
    pub(crate) fn rule_for(&self, uri: &Uri) -> &Rule {
        let other = self.rule_by_query.and_then(|rule_of| rule_of(uri));
        other.unwrap_or(&self.rule)
    }

    /// Whether the route changes or sends something.
    pub(crate) fn is_write(&self) -> bool {
        !matches!(self.method, "GET" | "HEAD") && self.rule.access != Access::Role(Role::Read)
    }

    /// Whether the route belongs to the interface of goim or of Pusher.
    pub(crate) fn is_foreign(&self) -> bool {
        self.rule.access == Access::Pusher || is_goim_path(self.path)
    }

    pub(crate) fn parameters(&self) -> impl Iterator<Item = &'static Parameter> + use<> {
        self.parameters.iter().copied().flatten()
    }

    /// Names of the parameters in the query.
    pub(crate) fn query(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.parameters()
            .filter(|parameter| parameter.place == "query")
            .map(|parameter| parameter.name)
    }
}

/// Routes by their paths.
pub(crate) struct RouteTable {
    by_path: matchit::Router<PathRoutes>,
    /// Query parameters of all reads. Each read accepts them all without a warning.
    pub(crate) of_reads: Vec<&'static str>,
}

impl RouteTable {
    pub(crate) fn new(routes: &[&'static Route]) -> Self {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for route in routes {
            all.entry(route.path).or_default().push(*route);
        }

        let mut by_path = matchit::Router::new();
        for (path, routes) in all {
            by_path
                .insert(path, PathRoutes { path, routes })
                .expect("no two routes take the same requests");
        }

        let reads = routes
            .iter()
            .filter(|route| route.method == "GET" && route.path.starts_with("/v1/"));
        let of_reads: BTreeSet<_> = reads.flat_map(|route| route.query()).collect();
        Self {
            by_path,
            of_reads: of_reads.into_iter().collect(),
        }
    }

    /// Finds the routes for the path of a request.
    pub(crate) fn at(&self, path: &str) -> Option<&PathRoutes> {
        self.by_path.at(path).ok().map(|found| found.value)
    }
}

/// Routes of one path.
pub(crate) struct PathRoutes {
    /// The path with the names of its parameters.
    pub(crate) path: &'static str,
    routes: Vec<&'static Route>,
}

impl PathRoutes {
    /// Finds the route of a method. `HEAD` has that of `GET`, except in goim's interface.
    pub(crate) fn with(&self, method: &Method) -> Option<&'static Route> {
        let with = |method: &str| {
            self.routes
                .iter()
                .copied()
                .find(|route| route.method == method)
        };

        match with(method.as_str()) {
            None if method == Method::HEAD && !is_goim_path(self.path) => with("GET"),
            found => found,
        }
    }

    /// Value of the header `Allow`.
    pub(crate) fn allowed(&self) -> String {
        let methods = self.routes.iter().map(|route| {
            if route.method == "GET" {
                "GET,HEAD"
            } else {
                route.method
            }
        });
        methods.collect::<Vec<_>>().join(",")
    }
}

/// Schema of a type, to be made later.
#[derive(Clone, Copy)]
pub(crate) struct SchemaOf {
    pub(crate) make: fn(&mut SchemaGenerator) -> Schema,
    pub(crate) is_request: bool,
}

impl SchemaOf {
    /// Schema of a type that handlers read.
    pub(crate) const fn request<T: JsonSchema>() -> Self {
        Self {
            make: SchemaGenerator::subschema_for::<T>,
            is_request: true,
        }
    }

    /// Schema of a type that handlers write.
    pub(crate) const fn answer<T: JsonSchema>() -> Self {
        Self {
            make: SchemaGenerator::subschema_for::<T>,
            is_request: false,
        }
    }
}

/// Body of a request.
#[derive(Clone, Copy)]
pub(crate) struct Content {
    /// Schema of a JSON object; `None` for any bytes.
    pub(crate) schema: Option<SchemaOf>,
    pub(crate) is_required: bool,
    pub(crate) example: &'static str,
    /// Reads the example as the handler reads a body.
    pub(crate) parse: fn(&str) -> Result<(), String>,
}

impl Content {
    /// Body of the type `T`, with an example.
    pub(crate) const fn of<T: JsonSchema + DeserializeOwned>(example: &'static str) -> Self {
        Self::borrowing::<T>(example, |example| request::check::<T>(example))
    }

    /// Like [`Self::of`], for a type that borrows from its text.
    pub(crate) const fn borrowing<T: JsonSchema>(
        example: &'static str,
        parse: fn(&str) -> Result<(), String>,
    ) -> Self {
        Self {
            schema: Some(SchemaOf::request::<T>()),
            is_required: true,
            example,
            parse,
        }
    }

    /// Body of any bytes.
    pub(crate) const fn bytes() -> Self {
        Self {
            schema: None,
            is_required: false,
            example: "",
            parse: |_| Ok(()),
        }
    }

    /// The same body, which can be left out.
    pub(crate) const fn optional(self) -> Self {
        Self {
            is_required: false,
            ..self
        }
    }
}

/// Response with success.
#[derive(Clone, Copy)]
pub(crate) struct Success {
    pub(crate) status: u16,
    pub(crate) description: &'static str,
    pub(crate) media_types: &'static [&'static str],
    pub(crate) schema: Option<SchemaOf>,
}

impl Success {
    /// JSON object of the type `T`.
    pub(crate) const fn json<T: JsonSchema>(status: u16, description: &'static str) -> Self {
        Self {
            status,
            description,
            media_types: &[JSON],
            schema: Some(SchemaOf::answer::<T>()),
        }
    }

    /// Response without a body.
    pub(crate) const fn empty(status: u16, description: &'static str) -> Self {
        Self {
            status,
            description,
            media_types: &[],
            schema: None,
        }
    }

    /// Body that is not JSON, in one of several formats.
    pub(crate) const fn of(
        media_types: &'static [&'static str],
        description: &'static str,
    ) -> Self {
        Self {
            status: 200,
            description,
            media_types,
            schema: None,
        }
    }
}
