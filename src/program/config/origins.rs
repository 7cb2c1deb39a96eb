//! Parsing of web page origins. Capital letters and default ports are normalised.

use axum::http::HeaderValue;
use clap::Args;
use switchboard_api::pattern::Pattern;
use switchboard_gateway::Origin;

use super::ConfigError;

/// Origin of local pages, as some browsers inside apps send it. Others send `null`.
const FILE: &str = "file://";

/// Setting for web pages that call the API, the same for every role.
#[derive(Debug, Clone, Args)]
pub struct CorsArgs {
    /// Origins of web pages that may call the API, such as `https://app.example.com`. `*` allows
    /// any
    #[arg(long, value_name = "ORIGIN,…", env = "SWITCHBOARD_CORS_ORIGINS", value_delimiter = ',', value_parser = cors_origin)]
    pub cors_origins: Vec<Origin>,
}

/// Parses an origin that may call an API, into the form that browsers send and compare exactly.
fn cors_origin(text: &str) -> Result<Origin, String> {
    let origin = as_sent(text);
    if origin == FILE {
        Ok(Origin::One(HeaderValue::from_static(FILE)))
    } else {
        origin.parse()
    }
}

/// Parses the patterns of `--client-allowed-origins`; `None` if there are none.
pub(super) fn client_origins(texts: &[String]) -> Result<Option<Vec<Pattern>>, ConfigError> {
    let mut origins = Vec::with_capacity(texts.len());
    for text in texts
        .iter()
        .map(|text| text.trim())
        .filter(|text| !text.is_empty())
    {
        let is_origin = text
            .split_once("://")
            .is_some_and(|(_, host)| is_host(host));
        if !is_origin && !["*", "null", FILE].contains(&text) {
            return Err(ConfigError(format!(
                "--client-allowed-origins {text:?} is no origin: it has the form https://host or https://host:port, \
                 without a path, and * stands for anything, such as https://*.example.com"
            )));
        }

        origins.push(Pattern::new(&as_sent(text)));
    }

    Ok((!origins.is_empty()).then_some(origins))
}

/// Origin as browsers send it: in lower case, without the default port of its scheme.
fn as_sent(text: &str) -> String {
    let origin = text.trim().to_ascii_lowercase();
    let without_port = match origin.split_once("://") {
        Some(("https", _)) => origin.strip_suffix(":443"),
        Some(("http", _)) => origin.strip_suffix(":80"),
        _ => None,
    };
    without_port.unwrap_or(&origin).to_owned()
}

fn is_host(host: &str) -> bool {
    !host.is_empty() && !host.contains(['/', '@', '?', '#', ' '])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_of_the_api_is_compared_as_browsers_send_it() {
        for (text, sent) in [
            ("https://App.Example.com:443", "https://app.example.com"),
            ("http://localhost:80", "http://localhost"),
            ("https://app.example.com:80", "https://app.example.com:80"),
            ("file://", "file://"),
        ] {
            assert_eq!(
                cors_origin(text),
                Ok(Origin::One(HeaderValue::from_str(sent).unwrap())),
                "{text}"
            );
        }
        assert_eq!(cors_origin("*"), Ok(Origin::Any));
        assert!(
            cors_origin("app.example.com")
                .unwrap_err()
                .contains("no origin")
        );
    }

    #[test]
    fn origins_of_clients_are_patterns() {
        let read = |texts: &[&str]| {
            client_origins(&texts.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&["", " "]), Ok(None));
        let origins = read(&["https://*.Example.com:443", "http://localhost:*", "file://"])
            .unwrap()
            .unwrap();
        for origin in ["https://a.example.com", "http://localhost:5173", "file://"] {
            assert!(
                origins.iter().any(|pattern| pattern.fits(origin)),
                "{origin}"
            );
        }
        for bad in [
            "example.com",
            "https://",
            "https://example.com/",
            "https://a@b",
        ] {
            assert!(
                read(&[bad]).unwrap_err().0.contains("is no origin"),
                "{bad}"
            );
        }
    }
}
