//! Unknown fields and parameters of a request.
//!
//! A write refuses them all: its caller may count on one to narrow what the request changes or whom
//! it reaches. A read ignores them, because browsers and proxies add their own, and names them in a
//! header `Warning`. It refuses only a near miss of a known name that is absent.

use std::sync::Arc;

use axum::http::header::WARNING;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use switchboard_runtime::lock::Lock;

use crate::spelling;

/// Maximum warnings in an answer.
const WARNINGS_MAX: usize = 8;

/// Treatment of the unknown names of a request.
#[derive(Debug, Clone)]
pub(crate) enum UnknownNames {
    /// All are refused.
    Refused,
    /// Near misses are refused. The list has the warnings about the others.
    Reported(Arc<Lock<Vec<String>>>),
    /// All are ignored, as the protocols of other servers do.
    Ignored,
}

impl UnknownNames {
    /// Treatment that a read asks for: `Prefer: handling=strict` (RFC 7240) refuses all.
    pub(crate) fn of_read(headers: &HeaderMap) -> Self {
        let lines = headers
            .get_all(const { HeaderName::from_static("prefer") })
            .iter()
            .filter_map(|line| line.to_str().ok());
        let mut preferences = lines.flat_map(|line| line.split([',', ';']));
        let is_strict = preferences.any(|text| {
            text.replace([' ', '\t', '"'], "")
                .eq_ignore_ascii_case("handling=strict")
        });

        if is_strict {
            Self::Refused
        } else {
            Self::Reported(Arc::default())
        }
    }

    /// Treats an unknown name. Returns the known name that the request must have, too, if `name` is
    /// a near miss of it.
    ///
    /// # Errors
    /// A sentence, if the name is refused in any case.
    pub(crate) fn check<'k>(
        &self,
        kind: &str,
        name: &str,
        known: &[&'k str],
    ) -> Result<Option<&'k str>, String> {
        let warnings = match self {
            Self::Refused => return Err(spelling::unknown(kind, name, known)),
            Self::Ignored => return Ok(None),
            Self::Reported(warnings) => &mut *warnings.lock(),
        };

        if warnings.len() < WARNINGS_MAX {
            let warning = format!("unknown {kind} `{}` is ignored", spelling::start_of(name));
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }

        Ok(spelling::nearest(name, known))
    }

    /// Adds a warning about a known name that has no effect.
    pub(crate) fn add_warning(&self, warning: String) {
        if let Self::Reported(warnings) = self {
            warnings.lock().push(warning);
        }
    }

    /// Adds the warnings to an answer.
    pub(crate) fn report(&self, headers: &mut HeaderMap) {
        if let Self::Reported(warnings) = self {
            for warning in warnings.lock().iter() {
                warn(headers, warning);
            }
        }
    }
}

/// Adds a warning in the format of RFC 7234, as Kubernetes does.
pub(crate) fn warn(headers: &mut HeaderMap, text: &str) {
    let is_plain = |c: &char| (' '..='~').contains(c) && !['"', '\\'].contains(c);
    let plain: String = text
        .chars()
        .map(|c| if is_plain(&c) { c } else { '?' })
        .collect();
    headers.append(
        WARNING,
        HeaderValue::try_from(format!("299 - \"{plain}\"")).expect("the text is visible ASCII"),
    );
}
