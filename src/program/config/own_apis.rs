//! API addresses of the processes that the environment or the configuration file describes.

use std::ffi::OsStr;
use std::path::Path;

use switchboard_runtime::net::read_text;
use toml::Table;

use super::blanks::plain_between_tokens;
use super::environment::Environment;
use super::file::ROLES;
use super::raw::unquoted;
use super::serve::LISTEN_API;

/// Values of `--listen-api` that processes with this environment and this file have. The file was
/// checked when the command line was parsed.
pub fn own_apis(file: Option<&Path>, environment: Environment) -> Vec<String> {
    let text = file
        .and_then(|file| read_text(file).ok())
        .unwrap_or_default();
    let variable = environment(OsStr::new("SWITCHBOARD_LISTEN_API"));
    apis(
        &variable.unwrap_or_default().to_string_lossy(),
        &plain_between_tokens(&text).parse().unwrap_or_default(),
    )
}

fn apis(variable: &str, file: &Table) -> Vec<String> {
    if !unquoted(variable).is_empty() {
        return vec![unquoted(variable).to_owned()];
    }

    let of_role = |role: &&str| {
        let table = file.get(*role)?;
        let address = table
            .get("listen_api")
            .or(table.get("listen-api"))
            .and_then(|address| address.as_str());
        let address = address.map(unquoted).filter(|address| !address.is_empty());
        let default = (*role == "serve").then_some(LISTEN_API);
        address.or(default).map(str::to_owned)
    };

    let found: Vec<String> = ROLES.iter().filter_map(of_role).collect();
    if found.is_empty() {
        vec![LISTEN_API.to_owned()]
    } else {
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_overrides_the_file_and_the_file_the_default() {
        let file = "[client]\napi = 'c:1'\n[directory]\nlisten_api = 'd:1'\n[gateway]\nlisten-api = ' g:1 '";
        let file: Table = file.parse().unwrap();
        assert_eq!(apis("\"v:1\"\r\n", &file), ["v:1"]);
        assert_eq!(apis(" ", &file), ["d:1", "g:1"]);
        assert_eq!(apis("", &Table::new()), ["127.0.0.1:8100"]);
    }
}
