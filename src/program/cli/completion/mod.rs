//! Completion of the command line in shells.
//!
//! `switchboard completion SHELL` prints a script that runs this program at each completion. So the
//! shell always knows the arguments of the installed version, and also names of the cluster.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::{Args, Command, FromArgMatches, ValueEnum};
use clap_complete::engine::{ArgValueCandidates, CompletionCandidate, complete};
use switchboard_runtime::net::http::Authorities;
use switchboard_wire::http::{AppList, Cluster, Gateways, KeyList, WebhookList};

use super::http::ApiClient;
use super::name_kind::NameKind;
use super::{ApiOptions, CommandError, Exit, print, profiles};

/// Environment variable by which a script asks for completions. Its value is the shell.
pub const SHELL_VARIABLE: &str = "SWITCHBOARD_COMPLETE";

/// Placeholder for the program in the scripts.
const PROGRAM: &str = "PROGRAM";

/// Maximum wait for names of the cluster. A user who types does not wait longer.
const NAMES_WITHIN: Duration = Duration::from_millis(400);

/// Maximum number of names.
const NAMES_MAX: usize = 500;

/// Flags that select an API. Names come from the API that the typed command would call.
const API_FLAGS: [&str; 5] = ["--api", "--key", "--key-file", "--profile", "--ca-file"];

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  source <(switchboard completion bash)         # this shell; the documentation has all shells
  switchboard completion fish > ~/.config/fish/completions/switchboard.fish"#;

/// Arguments of `completion`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct CompletionArgs {
    /// Shell
    #[arg(value_enum)]
    pub shell: Shell,
}

/// Supported shell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    /// bash 3.2 or newer
    Bash,
    /// zsh
    Zsh,
    /// fish 3.1 or newer
    Fish,
}

/// Function that returns the known names of a kind.
type KnownNames = Arc<dyn Fn(NameKind) -> Vec<String> + Send + Sync>;

/// Prints the script for a shell.
pub(super) fn run(args: &CompletionArgs) -> Result<(), CommandError> {
    let script = match args.shell {
        Shell::Bash => include_str!("bash.sh"),
        Shell::Zsh => include_str!("zsh.sh"),
        Shell::Fish => include_str!("fish.fish"),
    };
    print::line(script.replace(PROGRAM, &program()).as_bytes())
}

/// This program, as the script should run it: by name if it was found on the path of the shell.
fn program() -> String {
    let name = std::env::args_os().next().unwrap_or_default();
    if !name.as_encoded_bytes().contains(&b'/') {
        return String::from("switchboard");
    }

    let path = std::path::absolute(Path::new(&name)).unwrap_or_else(|_| name.into());
    in_quotes(&path.to_string_lossy())
}

/// Quotes a text for all three shells.
fn in_quotes(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Prints the candidates for the last word of a command line. `arguments` are those of this
/// process: the words follow `--`.
pub async fn answer(command: &Command, shell: &OsStr, arguments: &[OsString]) -> Exit {
    let words: Vec<OsString> = arguments
        .iter()
        .skip_while(|word| *word != "--")
        .skip(1)
        .cloned()
        .collect();
    let shell = shell
        .to_str()
        .and_then(|name| Shell::from_str(name, true).ok());
    let Some(shell) = shell.filter(|_| !words.is_empty()) else {
        let message =
            format!("{SHELL_VARIABLE} is for the scripts of `switchboard completion`; unset it");
        CommandError::new(Exit::Usage, message).report();
        return Exit::Usage;
    };

    for candidate in candidates(command, &words).await {
        let value = candidate.get_value().to_string_lossy();
        let help = candidate
            .get_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        let line = shell.line(&value, help.lines().next().unwrap_or_default());
        if print::line(line.as_bytes()).is_err() {
            break;
        }
    }
    Exit::Done
}

impl Shell {
    /// Candidate in the form that the script of the shell reads.
    fn line(self, value: &str, help: &str) -> String {
        let is_plain = |c: char| c.is_alphanumeric() || "-_./,:=@%+~".contains(c);
        match self {
            Self::Bash if value.chars().all(is_plain) => value.to_owned(),
            Self::Bash => in_quotes(value),
            Self::Zsh => {
                let value = value.replace('\\', r"\\").replace(':', r"\:");
                if help.is_empty() {
                    value
                } else {
                    format!("{value}:{help}")
                }
            }
            Self::Fish => format!("{value}\t{help}"),
        }
    }
}

/// Candidates for the last of these words.
async fn candidates(command: &Command, words: &[OsString]) -> Vec<CompletionCandidate> {
    // The first round shows whether names are needed at all, because reading them takes time.
    let needed: Arc<OnceLock<NameKind>> = Arc::default();
    let noted = Arc::clone(&needed);
    let note_kind: KnownNames = Arc::new(move |kind| {
        noted.get_or_init(|| kind);
        Vec::new()
    });
    let found = complete_with(command, words, &note_kind);
    let Some(kind) = needed.get() else {
        return found;
    };

    let names = read_names(*kind, command, words).await.unwrap_or_default();
    let names: KnownNames = Arc::new(move |_| names.clone());
    complete_with(command, words, &names)
}

fn complete_with(
    command: &Command,
    words: &[OsString],
    names: &KnownNames,
) -> Vec<CompletionCandidate> {
    let mut command = with_names(command.clone(), names);
    let folder = std::env::current_dir().ok();
    complete(
        &mut command,
        words.to_vec(),
        words.len() - 1,
        folder.as_deref(),
    )
    .unwrap_or_default()
}

/// Adds the names to all marked arguments of a command and its subcommands.
fn with_names(command: Command, names: &KnownNames) -> Command {
    let mut command = command.mut_args(|arg| match arg.get::<NameKind>().copied() {
        Some(kind) => {
            let names = Arc::clone(names);
            arg.add(ArgValueCandidates::new(move || {
                names(kind).iter().map(CompletionCandidate::new).collect()
            }))
        }
        None => arg,
    });

    let below: Vec<String> = command
        .get_subcommands()
        .map(|verb| verb.get_name().to_owned())
        .collect();
    for name in below {
        command = command.mut_subcommand(name, |verb| with_names(verb, names));
    }
    command
}

/// Names of this kind, if they can be read in time.
async fn read_names(kind: NameKind, command: &Command, words: &[OsString]) -> Option<Vec<String>> {
    if kind == NameKind::Profile {
        return Some(profiles::names());
    }

    let client = ApiClient::new(&api_options(command, words)?)
        .ok()?
        .with_timeout(Some(NAMES_WITHIN));
    let path = match kind {
        NameKind::App => "/v1/apps",
        NameKind::Gateway => "/v1/gateways?consistency=cached",
        NameKind::Node => "/v1/cluster",
        NameKind::Key => "/v1/keys",
        NameKind::Webhook => "/v1/webhooks",
        NameKind::Profile => return None,
    };
    let answer = client.get(path).await.ok()?;

    let names: Vec<String> = match kind {
        NameKind::App => {
            let list: AppList = answer.parse(path).ok()?;
            list.apps.into_iter().map(|app| app.id).collect()
        }
        NameKind::Gateway => {
            let Gateways { gateways, .. } = answer.parse(path).ok()?;
            gateways.into_iter().map(|gateway| gateway.id).collect()
        }
        NameKind::Node => {
            let Cluster { members, .. } = answer.parse(path).ok()?;
            members.iter().map(|member| member.id.to_string()).collect()
        }
        NameKind::Key => {
            let list: KeyList = answer.parse(path).ok()?;
            list.keys.into_iter().map(|key| key.name).collect()
        }
        NameKind::Webhook => {
            let list: WebhookList = answer.parse(path).ok()?;
            list.webhooks.into_iter().map(|hook| hook.id).collect()
        }
        NameKind::Profile => return None,
    };

    let printable = names
        .into_iter()
        .filter(|name| !name.contains(char::is_control));
    Some(printable.take(NAMES_MAX).collect())
}

/// Options of the API that the typed command would call, with those of the environment and the
/// configuration file. Trusts the authorities in `--ca-file`.
fn api_options(command: &Command, words: &[OsString]) -> Option<ApiOptions> {
    // The typed line is incomplete, so its flags are parsed as those of a complete command.
    let mut line = vec![
        OsString::from("switchboard"),
        OsString::from("whereis"),
        OsString::from("anybody"),
    ];

    let mut typed = words[..words.len() - 1].iter();
    while let Some(word) = typed.next() {
        let text = word.to_string_lossy();
        if API_FLAGS.contains(&&*text) {
            line.extend([word.clone(), typed.next()?.clone()]);
        } else if text
            .split_once('=')
            .is_some_and(|(flag, _)| API_FLAGS.contains(&flag))
        {
            line.push(word.clone());
        }
    }

    let matches = command.clone().try_get_matches_from(line).ok()?;
    if let Some(file) = matches.get_one::<std::path::PathBuf>("ca_file") {
        Authorities::read(file).ok()?.trust();
    }
    ApiOptions::from_arg_matches(matches.subcommand()?.1).ok()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::ClientVerb;
    use super::*;

    #[derive(Debug, Parser)]
    #[command(name = "switchboard")]
    struct Line {
        #[command(subcommand)]
        _verb: ClientVerb,
    }

    /// Candidates for a line, with `known` as the names of the cluster.
    fn completed(line: &str, known: &'static str) -> Vec<String> {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let names: KnownNames = Arc::new(move |kind| vec![format!("{known}-{kind:?}")]);
        let found = complete_with(&<Line as clap::CommandFactory>::command(), &words, &names);
        found
            .iter()
            .map(|found| found.get_value().to_string_lossy().into_owned())
            .collect()
    }

    #[test]
    fn verbs_flags_and_names_are_completed() {
        assert_eq!(completed("switchboard where", ""), ["whereis"]);
        assert_eq!(completed("switchboard push user a --de", ""), ["--device"]);
        assert_eq!(
            completed("switchboard gateways drain g", "g"),
            ["g-Gateway"]
        );
        assert_eq!(
            completed("switchboard gateways drain a --redirect x,g", "g"),
            ["x,g-Gateway"]
        );
        assert_eq!(
            completed("switchboard status --api http://a:1 --profile p", "p"),
            ["p-Profile"]
        );
        assert_eq!(completed("switchboard members promote n", "n"), ["n-Node"]);
    }

    #[test]
    fn candidates_stay_one_word_in_each_shell() {
        assert_eq!(
            Shell::Bash.line("it's $(here)", "help"),
            r"'it'\''s $(here)'"
        );
        assert_eq!(Shell::Zsh.line("a:b", "help"), r"a\:b:help");
        assert_eq!(Shell::Fish.line("a b", "help"), "a b\thelp");
    }
}
