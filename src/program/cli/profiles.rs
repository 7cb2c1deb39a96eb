//! `switchboard profiles`: named APIs with their keys, in a file of the user.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;
use switchboard_runtime::net::http::without_secrets;
use switchboard_runtime::net::{TextFileError, read_text};

use super::key_text::KeyText;
use super::name_kind::NameKind;
use super::print::{self, or_none};
use super::{CommandError, Exit, OutputOptions};
use crate::config::blanks::plain_between_tokens;

/// Environment variable with the path of the file.
const FILE: &str = "SWITCHBOARD_PROFILES";

/// Path of the file below the folder for configuration.
const FILE_BELOW: &str = "switchboard/profiles.toml";

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard profiles
  switchboard profiles save prod --api https://switchboard.example.com --key-file prod.key
  switchboard profiles use prod
  switchboard status --profile prod
  switchboard profiles remove prod"#;

/// Arguments of `profiles`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
pub struct ProfilesArgs {
    /// Subcommand. The default is `list`.
    #[command(subcommand)]
    pub verb: Option<ProfilesVerb>,
    /// Output format of `list`.
    #[command(flatten)]
    pub list: OutputOptions,
}

/// Subcommands of `profiles`.
#[derive(Debug, Clone, Subcommand)]
pub enum ProfilesVerb {
    /// List profiles. A star marks the one that commands use by default
    List {
        /// Output format.
        #[command(flatten)]
        output: OutputOptions,
    },
    /// Save a profile, in place of one with the same name
    Save(SaveArgs),
    /// Use a profile for all commands that name none
    Use {
        /// Name of the profile
        #[arg(add = NameKind::Profile)]
        name: String,
    },
    /// Remove a profile
    Remove {
        /// Name of the profile
        #[arg(add = NameKind::Profile)]
        name: String,
    },
}

/// Contents of a new profile.
#[derive(Debug, Clone, Args)]
pub struct SaveArgs {
    /// Name of the profile
    pub name: String,
    /// URL of an API. Repeatable, tried in order
    #[arg(long = "api", value_name = "URL", value_delimiter = ',')]
    pub api: Vec<String>,
    /// Key for the API, which is copied into the file of profiles. Other users of this machine can
    /// read flags
    #[arg(long, value_name = "KEY", conflicts_with = "key_file")]
    pub key: Option<KeyText>,
    /// File with the key for the API. The profile has only its path
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Certificates (PEM) of authorities to trust for this API, besides those of the system
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
}

/// API with its key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Profile {
    #[serde(
        deserialize_with = "one_or_many",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub(super) api: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<KeyText>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ca_file: Option<PathBuf>,
}

/// Contents of the file: a table for each profile, and the name of the one in use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ProfileFile {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    #[serde(flatten)]
    profiles: BTreeMap<String, Profile>,
}

/// Reads a text, or a list of texts.
fn one_or_many<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Texts {
        One(String),
        Many(Vec<String>),
    }

    Texts::deserialize(from).map(|texts| match texts {
        Texts::One(text) => vec![text],
        Texts::Many(texts) => texts,
    })
}

impl Profile {
    /// Profile with this name, or else the one in use. Without either, it is empty.
    pub(super) fn chosen(name: Option<&str>) -> Result<Self, CommandError> {
        match path() {
            Some(path) => ProfileFile::read(&path)?.chosen(name, &path),
            None if name.is_some() => Err(no_path()),
            None => Ok(Self::default()),
        }
    }

    pub(super) fn key(&self) -> Result<Option<KeyText>, CommandError> {
        match (&self.key, &self.key_file) {
            (Some(key), _) => Ok(Some(key.clone())),
            (None, Some(file)) => KeyText::read(file).map(Some),
            (None, None) => Ok(None),
        }
    }
}

/// Path of the file of profiles; `None` if the user has no folder for configuration.
fn path() -> Option<PathBuf> {
    let variable = |name: &str| {
        std::env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    let config = || variable("XDG_CONFIG_HOME").filter(|path| path.is_absolute());
    let home = || variable("HOME").map(|home| home.join(".config"));

    variable(FILE).or_else(|| config().or_else(home).map(|folder| folder.join(FILE_BELOW)))
}

fn no_path() -> CommandError {
    CommandError::new(
        Exit::Usage,
        format!("profiles: there is no home directory; name a file with {FILE}"),
    )
}

impl ProfileFile {
    /// Reads the file. A missing one has no profiles.
    fn read(path: &Path) -> Result<Self, CommandError> {
        let refused = |why: String| CommandError::new(Exit::Usage, format!("profiles: {why}"));
        if let Err(error) = std::fs::metadata(path)
            && error.kind() == ErrorKind::NotFound
        {
            return Ok(Self::default());
        }

        let text = read_text(path).map_err(|error: TextFileError| refused(error.to_string()))?;
        // The message of the parser may quote a key, so only its position is shown.
        toml::from_str(&plain_between_tokens(&text)).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = before.map_or_else(String::new, |before| {
                format!(" in line {}", before.matches('\n').count() + 1)
            });
            let form = "a profile is a table [NAME] with api, key or key_file, and ca_file";
            refused(format!(
                "{} can't be used: there is a mistake{line}; {form}",
                path.display()
            ))
        })
    }

    /// Writes the file, which only its owner can read.
    fn write(&self, path: &Path) -> Result<(), CommandError> {
        let unwritable = |error: std::io::Error| {
            CommandError::new(
                Exit::Failed,
                format!("profiles: {}: {error}", path.display()),
            )
        };
        let text = toml::to_string(self).expect("profiles have a TOML form");

        // A link to the file stays one.
        let path = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let folder = path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        std::fs::create_dir_all(folder).map_err(unwritable)?;

        // A temporary file has the mode 0600.
        let mut temporary = tempfile::Builder::new()
            .prefix(".profiles-")
            .tempfile_in(folder)
            .map_err(unwritable)?;
        temporary.write_all(text.as_bytes()).map_err(unwritable)?;
        temporary.as_file().sync_all().map_err(unwritable)?;
        temporary
            .persist(&path)
            .map_err(|error| unwritable(error.error))?;
        Ok(())
    }

    fn chosen(mut self, name: Option<&str>, path: &Path) -> Result<Profile, CommandError> {
        let Some(name) = name.map(str::to_owned).or_else(|| self.current.take()) else {
            return Ok(Profile::default());
        };

        self.profiles
            .remove(&name)
            .ok_or_else(|| self.missing(&name, path))
    }

    fn missing(&self, name: &str, path: &Path) -> CommandError {
        let known: Vec<&str> = self.profiles.keys().map(String::as_str).collect();
        let known = if known.is_empty() {
            String::from("none")
        } else {
            known.join(", ")
        };

        let why = format!(
            "there is no profile {name:?} in {}; it has: {known}",
            path.display()
        );
        CommandError::new(Exit::Usage, why)
    }
}

/// Lists or changes profiles.
pub(super) fn run(args: &ProfilesArgs) -> Result<(), CommandError> {
    let path = path().ok_or_else(no_path)?;
    let mut file = ProfileFile::read(&path)?;
    let Some(verb) = &args.verb else {
        return list(&file, args.list);
    };

    match verb {
        ProfilesVerb::List { output } => return list(&file, *output),
        ProfilesVerb::Save(args) => {
            let profile = profile(args)?;
            file.profiles.insert(args.name.clone(), profile);
        }
        ProfilesVerb::Use { name } if !file.profiles.contains_key(name) => {
            return Err(file.missing(name, &path));
        }
        ProfilesVerb::Use { name } => file.current = Some(name.clone()),
        ProfilesVerb::Remove { name } => {
            if file.profiles.remove(name).is_none() {
                return Err(file.missing(name, &path));
            }
            file.current = file.current.filter(|current| current != name);
        }
    }
    file.write(&path)?;

    match verb {
        ProfilesVerb::Save(SaveArgs { name, .. }) => {
            let file = path.display();
            print::note(&format!(
                "{name} is saved in {file}; `switchboard profiles use {name}` makes it the default"
            ));
        }
        ProfilesVerb::Use { name } => {
            print::note(&format!("commands use {name} unless they name another API"))
        }
        ProfilesVerb::Remove { name } => print::note(&format!("{name} is removed")),
        ProfilesVerb::List { .. } => {}
    }
    Ok(())
}

fn profile(args: &SaveArgs) -> Result<Profile, CommandError> {
    let SaveArgs {
        name,
        api,
        key,
        key_file,
        ca_file,
    } = args;

    let refused = |why: &str| CommandError::new(Exit::Usage, format!("profiles save: {why}"));
    if name.is_empty() || name == "current" || name.chars().any(char::is_control) {
        return Err(refused("choose another name; this one can't be a profile"));
    }
    if api.is_empty() && key.is_none() && key_file.is_none() {
        return Err(refused("give --api URL, --key-file FILE, or both"));
    }
    if let Some(file) = key_file {
        KeyText::read(file)?;
    }

    // The profile is also used from other directories.
    let absolute =
        |path: &PathBuf| std::path::absolute(path).map_err(|error| refused(&error.to_string()));
    let key_file = key_file.as_ref().map(absolute).transpose()?;
    let ca_file = ca_file.as_ref().map(absolute).transpose()?;
    // The configuration file can have a key, too.
    let key = if key_file.is_some() {
        None
    } else {
        key.clone()
    };

    Ok(Profile {
        api: api.clone(),
        key,
        key_file,
        ca_file,
    })
}

/// Names of all profiles, for completion.
pub(super) fn names() -> Vec<String> {
    let file = path()
        .and_then(|path| ProfileFile::read(&path).ok())
        .unwrap_or_default();
    file.profiles.into_keys().collect()
}

fn list(file: &ProfileFile, output: OutputOptions) -> Result<(), CommandError> {
    if !output.is_text() {
        let profiles = file.profiles.iter().map(|(name, profile)| {
            let Profile {
                api,
                key,
                key_file,
                ca_file,
            } = profile;
            let api: Vec<String> = api.iter().map(|api| without_secrets(api)).collect();
            json!({
                "name": name,
                "api": api,
                "has_key": key.is_some(),
                "key_file": key_file,
                "ca_file": ca_file,
            })
        });
        return output
            .value(&json!({ "current": file.current, "profiles": profiles.collect::<Vec<_>>() }));
    }

    let mut table = output.table(&["", "name", "api", "key", "ca file"], &[]);
    for (name, profile) in &file.profiles {
        let mark = if file.current.as_ref() == Some(name) {
            "*"
        } else {
            ""
        };
        let api: Vec<String> = profile.api.iter().map(|api| without_secrets(api)).collect();
        let key = match (&profile.key, &profile.key_file) {
            (Some(_), _) => Some(String::from("saved")),
            (None, file) => file.as_ref().map(|file| file.display().to_string()),
        };
        let api = Some(api.join(",")).filter(|api| !api.is_empty());
        let ca_file = profile
            .ca_file
            .as_ref()
            .map(|file| file.display().to_string());

        table.row(
            [
                mark.to_owned(),
                name.clone(),
                or_none(api),
                or_none(key),
                or_none(ca_file),
            ],
            [],
        );
    }
    table.show()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn profiles_survive_their_file_which_only_the_owner_reads() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/profiles.toml");
        assert_eq!(ProfileFile::read(&path).unwrap(), ProfileFile::default());
        let save = |name: &str, api: &[&str], key: Option<&str>| SaveArgs {
            name: name.to_owned(),
            api: api.iter().map(ToString::to_string).collect(),
            key: key.map(|key| key.parse().unwrap()),
            key_file: None,
            ca_file: None,
        };
        let mut file = ProfileFile {
            current: Some("a \"b\" ü".into()),
            ..ProfileFile::default()
        };
        for args in [
            save("a \"b\" ü", &["https://a", "https://b"], Some("hush")),
            save("dev", &["http://c"], None),
        ] {
            file.profiles
                .insert(args.name.clone(), profile(&args).unwrap());
        }
        file.write(&path).unwrap();
        assert_eq!(
            std::fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
        let read = ProfileFile::read(&path).unwrap();
        assert_eq!(read, file);
        assert_eq!(
            read.clone().chosen(None, &path).unwrap().api,
            ["https://a", "https://b"]
        );
        assert_eq!(
            read.clone().chosen(Some("dev"), &path).unwrap().api,
            ["http://c"]
        );
        let missing = read.chosen(Some("prod"), &path).unwrap_err();
        assert!(
            missing.message.contains("dev") && !missing.message.contains("hush"),
            "{missing}"
        );
        for refused in [save("current", &["http://a"], None), save("a", &[], None)] {
            assert_eq!(profile(&refused).unwrap_err().exit, Exit::Usage);
        }
    }

    #[test]
    fn a_file_written_by_hand_may_have_one_url_and_its_errors_show_no_key() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "[prod]\napi = 'https://a'\nkey = 'hush'\n").unwrap();
        let read = ProfileFile::read(file.path()).unwrap();
        assert_eq!(read.profiles["prod"].api, ["https://a"]);
        for text in [
            "[prod]\nkey = 'hush\n",
            "[prod]\nkeyy = 'hush'\n",
            "[prod]\nkey = ['hush']\n",
            "key = 'hush'",
        ] {
            std::fs::write(file.path(), text).unwrap();
            let refused = ProfileFile::read(file.path()).unwrap_err();
            assert!(
                refused.exit == Exit::Usage && !refused.message.contains("hush"),
                "{refused}"
            );
        }
    }
}
