//! Options of all verbs that are clients of the API.
//!
//! A flag overrides the environment, then follow the profile, the configuration file, and the
//! default.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use switchboard_directory::limits::is_app_key;
use switchboard_runtime::net::http::Authorities;

use super::http::is_same_api;
use super::key_text::KeyText;
use super::name_kind::NameKind;
use super::profiles::Profile;
use super::{CommandError, Exit, OutputOptions, times};

/// Environment variables of the options.
const API: &str = "SWITCHBOARD_API";
const KEY: &str = "SWITCHBOARD_KEY";
const KEY_FILE: &str = "SWITCHBOARD_KEY_FILE";

/// URLs and key of the API, time limit, and output format.
#[derive(Debug, Clone)]
pub struct ApiOptions {
    /// Values of the flags.
    flags: ApiFlags,
    /// Sources of these values.
    api: Source,
    key: Source,
    key_file: Source,
    /// Maximum wait for an answer, if the user names one.
    pub timeout: Option<Duration>,
    /// Output format.
    pub output: OutputOptions,
}

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "API and output")]
struct ApiFlags {
    /// URL of an API. Repeatable, tried in order
    #[arg(
        long = "api",
        value_name = "URL",
        env = "SWITCHBOARD_API",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:8101,http://127.0.0.1:7101"
    )]
    api: Vec<String>,

    /// Key for the API, as `switchboard keys create` prints it. Prefer --key-file or the
    /// environment variable, because other users of this machine can read flags
    #[arg(
        long,
        value_name = "KEY",
        env = "SWITCHBOARD_KEY",
        hide_env_values = true,
        hide_default_value = true
    )]
    key: Option<KeyText>,

    /// File with the key for the API
    #[arg(long, value_name = "FILE", env = "SWITCHBOARD_KEY_FILE")]
    key_file: Option<PathBuf>,

    /// App of the users, topics and keys. By default, the app of the key
    #[arg(long, value_name = "ID", env = "SWITCHBOARD_APP", value_parser = app_id)]
    app: Option<String>,
    /// Profile with the URL and the key of an API, see `switchboard profiles`
    #[arg(long, value_name = "NAME", env = "SWITCHBOARD_PROFILE", add = NameKind::Profile)]
    profile: Option<String>,

    /// Maximum wait for an answer, such as 5s or 500ms. After that, the exit code is 5
    #[arg(long, value_name = "TIME", value_parser = times::time_limit)]
    timeout: Option<Duration>,

    #[command(flatten)]
    output: OutputOptions,
}

/// Parses the value of `--app`.
pub(super) fn app_id(text: &str) -> Result<String, &'static str> {
    if is_app_key(text) {
        Ok(text.to_owned())
    } else {
        Err("the id of an app has letters, digits, `_`, `-` and `.`")
    }
}

/// Source of a value, the weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The configuration file, or the default of the flag. Profiles override both.
    Default,
    Environment,
    Flag,
}

impl Source {
    fn of(matches: &ArgMatches, id: &str, variable: &str) -> Self {
        let is_set = |value: &OsStr| !value.to_string_lossy().trim().is_empty();
        match matches.value_source(id) {
            Some(ValueSource::CommandLine) => Self::Flag,
            Some(ValueSource::EnvVariable) => Self::Environment,
            // A variable whose value had to be cleaned arrives as a default.
            Some(_) if std::env::var_os(variable).as_deref().is_some_and(is_set) => {
                Self::Environment
            }
            _ => Self::Default,
        }
    }
}

impl Args for ApiOptions {
    fn augment_args(command: Command) -> Command {
        ApiFlags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        ApiFlags::augment_args_for_update(command)
    }
}

impl FromArgMatches for ApiOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let flags = ApiFlags::from_arg_matches(matches)?;
        Ok(Self {
            api: Source::of(matches, "api", API),
            key: Source::of(matches, "key", KEY),
            key_file: Source::of(matches, "key_file", KEY_FILE),
            timeout: flags.timeout,
            output: flags.output,
            flags,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// API to call, with the key for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Endpoint {
    /// URLs, tried in order.
    pub(super) apis: Vec<String>,
    pub(super) key: Option<KeyText>,
    /// Whether the key is that of a profile, and so only for these URLs.
    pub(super) is_key_bound: bool,
}

impl ApiOptions {
    /// Options for one API without a key.
    #[cfg(test)]
    pub(super) fn of(api: &str) -> Self {
        let output = OutputOptions::default();
        let api = vec![api.to_owned()];
        let flags = ApiFlags {
            api,
            key: None,
            app: None,
            key_file: None,
            profile: None,
            timeout: None,
            output,
        };
        Self {
            flags,
            api: Source::Flag,
            key: Source::Default,
            key_file: Source::Default,
            timeout: None,
            output,
        }
    }

    /// Selected app, if any.
    pub(super) fn app(&self) -> Option<&str> {
        self.flags.app.as_deref()
    }

    /// Key file that does not exist, from any source.
    pub(super) fn missing_key_file(&self) -> Option<PathBuf> {
        let of_profile = Profile::chosen(self.flags.profile.as_deref())
            .ok()
            .and_then(|profile| profile.key_file);
        self.flags
            .key_file
            .clone()
            .into_iter()
            .chain(of_profile)
            .find(|file| matches!(file.try_exists(), Ok(false)))
    }

    /// API to call, from all sources. Trusts the authorities of the profile.
    pub(super) fn endpoint(&self) -> Result<Endpoint, CommandError> {
        let profile = Profile::chosen(self.flags.profile.as_deref())?;
        if let Some(file) = &profile.ca_file {
            // --ca-file has been applied already, and overrides this one.
            let authorities = Authorities::read(file).map_err(|error| {
                CommandError::new(Exit::Usage, format!("ca_file of the profile: {error}"))
            })?;
            authorities.trust();
        }

        self.with(&profile)
    }

    /// API to call, with this profile. The key of a profile and its addresses belong together.
    pub(super) fn with(&self, profile: &Profile) -> Result<Endpoint, CommandError> {
        let has_addresses = !profile.api.is_empty();
        let is_of_profile = self.api == Source::Default && has_addresses;
        let apis = if is_of_profile {
            &profile.api
        } else {
            &self.flags.api
        };
        let endpoint = |key, is_key_bound| Endpoint {
            apis: apis.clone(),
            key,
            is_key_bound,
        };

        for source in [Source::Flag, Source::Environment] {
            if let Some(key) = self.key_from(source)? {
                return Ok(endpoint(Some(key), false));
            }
        }

        let is_own = |api: &String| profile.api.iter().any(|own| is_same_api(own, api));
        if (!has_addresses || apis.iter().all(is_own))
            && let Some(key) = profile.key()?
        {
            return Ok(endpoint(Some(key), has_addresses));
        }

        // The key of a configuration file is not meant for the API of a profile.
        let key = if is_of_profile {
            None
        } else {
            self.key_from(Source::Default)?
        };
        Ok(endpoint(key, false))
    }

    /// Key that was given by this source, as text or in a file.
    fn key_from(&self, source: Source) -> Result<Option<KeyText>, CommandError> {
        let text = self
            .flags
            .key
            .as_ref()
            .filter(|key| self.key == source && !key.reveal().is_empty());
        let file = if self.key_file == source {
            self.flags.key_file.as_deref()
        } else {
            None
        };

        match (text, file) {
            (Some(_), Some(_)) if source == Source::Flag => Err(CommandError::new(
                Exit::Usage,
                "--key, --key-file: only one of them is allowed",
            )),
            (Some(key), _) => Ok(Some(key.clone())),
            (None, Some(file)) => {
                crate::start_files::note("--key-file", file);
                if source == Source::Default {
                    KeyText::read_unless_pem(file)
                } else {
                    KeyText::read(file).map(Some)
                }
            }
            (None, None) => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        api: ApiOptions,
    }

    fn endpoint(words: &[&str], profile: &Profile) -> Result<Endpoint, CommandError> {
        Line::try_parse_from(["x"].iter().chain(words))
            .unwrap()
            .api
            .with(profile)
    }

    fn key(text: &str) -> Option<KeyText> {
        Some(text.parse().unwrap())
    }

    #[test]
    fn a_flag_overrides_the_profile_and_the_profile_the_default() {
        let profile = Profile {
            api: vec!["https://p".into()],
            key: key("of-profile"),
            ..Profile::default()
        };
        let chosen = endpoint(&[], &profile).unwrap();
        assert_eq!(
            chosen,
            Endpoint {
                apis: vec!["https://p".into()],
                key: key("of-profile"),
                is_key_bound: true
            }
        );
        for (api, expected) in [
            ("https://p/", key("of-profile")),
            ("http://p", None),
            ("https://p,https://q", None),
        ] {
            assert_eq!(
                endpoint(&["--api", api], &profile).unwrap().key,
                expected,
                "{api}"
            );
        }
        let chosen = endpoint(&["--api", "a:1", "--key", " of-flag\n"], &profile).unwrap();
        assert_eq!(
            chosen,
            Endpoint {
                apis: vec!["a:1".into()],
                key: key("of-flag"),
                is_key_bound: false
            }
        );
        let chosen = endpoint(&[], &Profile::default()).unwrap();
        assert_eq!((chosen.apis.len(), chosen.key), (2, None));
    }

    #[test]
    fn a_key_is_read_from_a_file_and_shown_nowhere() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        std::fs::write(path, "swk_hush\r\n").unwrap();
        let chosen = endpoint(&["--key-file", path], &Profile::default()).unwrap();
        assert_eq!(chosen.key.as_ref().map(KeyText::reveal), Some("swk_hush"));
        assert!(!format!("{chosen:?}").contains("hush"));
        let both = endpoint(&["--key-file", path, "--key", "k"], &Profile::default()).unwrap_err();
        assert!(both.message.contains("only one"), "{both}");
        std::fs::write(path, "\n").unwrap();
        let empty = endpoint(&["--key-file", path], &Profile::default()).unwrap_err();
        assert!(
            empty.exit == Exit::Usage && empty.message.contains("is empty"),
            "{empty}"
        );
    }
}
