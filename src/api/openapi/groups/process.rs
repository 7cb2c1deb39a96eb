//! State of the answering process.

use switchboard_wire::http::Info;

use crate::access::Rights;
use crate::openapi::failure::{UNAUTHORIZED, UNAVAILABLE};
use crate::openapi::operation::{Answer, Operation};
use crate::routes::process::{Live, Ready};

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        answers: &[Answer::json::<Live>(200, "The process answers.")],
        ..Operation::new("GET", "/livez", "isLive", "Check whether the process answers")
    },
    Operation {
        answers: &[Answer::json::<Ready>(200, "The process can serve requests.")],
        failures: &[UNAVAILABLE],
        ..Operation::new("GET", "/readyz", "isReady", "Check whether the process can serve requests")
    },
    Operation {
        answers: &[Answer::of(&["text/plain"], "Metrics in the text format of Prometheus.")],
        ..Operation::new("GET", "/metrics", "getMetrics", "Get metrics")
    },
    Operation {
        answers: &[Answer::json::<Info>(200, "Role, name and version of the process.")],
        ..Operation::new("GET", "/v1/info", "getInfo", "Describe the process")
    },
    Operation {
        answers: &[Answer::of(&["application/json"], "OpenAPI description.")],
        ..Operation::new("GET", "/v1/openapi.json", "getOpenApi", "Describe the API")
    },
    Operation {
        answers: &[Answer::json::<Rights>(200, "Use of keys in this process, and the key of the request.")],
        failures: &[UNAUTHORIZED],
        ..Operation::new("GET", "/v1/access", "getAccess", "Describe the rights of the caller")
    },
];
