//! Usual slips on the command line, each with the edit that undoes it.

use clap::error::{ContextKind, ContextValue};
use clap::{Command, Error};

use crate::config::blanks;

/// Starts of lines as people type them, and as they are meant. `NAME` stands for any argument,
/// `TOPIC` for one with a colon, and `ID` for the id of a connection. Earlier entries win.
const PHRASES: &[(&str, &str)] = &[
    ("version", "--version"),
    ("-v", "--version"),
    ("help NAME", "NAME --help"),
    // Commands without their group.
    ("drain", "gateways drain"),
    ("undrain", "gateways undrain"),
    ("ban NAME", "bans add NAME"),
    ("unban", "bans remove"),
    ("revoke", "keys revoke"),
    ("mint", "token mint"),
    ("verify", "token verify"),
    ("backup", "snapshot save"),
    ("restore", "snapshot restore"),
    ("promote", "members promote"),
    ("transfer-leader", "members transfer-leader"),
    ("rules", "messages rules"),
    ("broadcast", "push all"),
    // Words of other tools.
    ("list", ""),
    ("ls", ""),
    ("get", ""),
    ("show", ""),
    ("send", "push"),
    ("publish NAME", "push topic NAME"),
    ("disconnect", "kick"),
    ("lookup", "whereis"),
    ("find", "whereis"),
    ("user", "whereis"),
    ("users", "connections"),
    ("clients", "connections"),
    ("nodes", "members"),
    ("node", "members"),
    ("node", "directory"),
    ("workers", "servers"),
    ("channels", "topics"),
    ("rooms", "topics"),
    ("events", "watch"),
    ("tail", "watch"),
    ("info", "status"),
    ("cluster status", "status"),
    ("cluster", "status"),
    ("leader", "status"),
    ("ping", "health"),
    ("login", "profiles save"),
    ("start", "dev"),
    ("standalone", "serve"),
    ("run", "dev"),
    ("up", "dev"),
    ("gateway", "gateways"),
    ("servers drain", "gateways drain"),
    ("servers undrain", "gateways undrain"),
    ("topics list", "topics"),
    ("audit list", "audit"),
    ("keys audit", "audit"),
    // Receivers.
    ("push ID", "push connection ID"),
    ("push TOPIC", "push topic TOPIC"),
    ("push NAME", "push user NAME"),
    ("push --user", "push user"),
    ("push --topic", "push topic"),
    ("push --connection", "push connection"),
    ("push --all", "push all"),
    ("call ID", "call connection ID"),
    ("call NAME", "call user NAME"),
    ("call --user", "call user"),
    ("kick user", "kick"),
    ("kick connection", "kick --connection"),
    ("whereis user", "whereis"),
    ("history user", "history"),
    ("logout user", "logout"),
    ("bans add user", "bans add"),
    ("bans remove user", "bans remove"),
    // Values without their flag.
    ("push user NAME NAME", "push user NAME --data NAME"),
    ("push topic NAME NAME", "push topic NAME --data NAME"),
    ("push connection ID NAME", "push connection ID --data NAME"),
    ("push all NAME", "push all --data NAME"),
    ("call user NAME NAME", "call user NAME --event NAME"),
    ("topics NAME", "topics --prefix NAME"),
    ("connections NAME", "connections --user NAME"),
    ("watch NAME", "watch --user NAME"),
    ("messages TOPIC", "messages list --topic TOPIC"),
    ("messages list TOPIC", "messages list --topic TOPIC"),
    ("messages list NAME", "messages list --user NAME"),
    ("token mint NAME", "token mint --user NAME"),
    ("token --user", "token mint --user"),
    ("keys create NAME NAME", "keys create NAME --role NAME"),
    ("init NAME", "init --dir NAME"),
    ("serve NAME", "serve --data-dir NAME"),
];

/// Commands and flags that people take for each other. Earlier words win.
const SYNONYMS: &[&str] = &[
    "list print show inspect ls get",
    "add create set save mint issue new generate",
    "remove delete revoke rm del",
    "check verify validate",
    "update set edit",
    "topic channel room",
    "all everyone everybody broadcast",
    "--help help -?",
    "--api --url --host --server --address --addr --endpoint",
    "--data --message --payload --body --json -d -m",
    "--output --format",
    "--config -c",
    "--file -f",
    "--user -u",
    "--event -e",
    "--limit -n",
    "--key --api-key --token",
    "--for --expires --ttl --duration",
    "--yes --overwrite --force -y",
    "--directories --nodes",
    "--data-dir --dir",
];

/// Flags of other tools for values of `--output`.
const FORMAT_FLAGS: [&str; 3] = ["--json", "--yaml", "--wide"];

/// Flags that people write before an argument that has none.
const SUPERFLUOUS_FLAGS: [&str; 6] = ["--user", "--name", "--id", "--gateway", "--file", "--url"];

/// Dashes that word processors make of two hyphens.
const DASHES: [char; 4] = ['-', '\u{2013}', '\u{2014}', '\u{2212}'];

/// Lines without one of the slips that the refused line may have, the most probable first.
pub(super) fn undo_one(program: &Command, words: &[String], refusal: &Error) -> Vec<Vec<String>> {
    let (command, depth) = named_command(program, words);
    let refused = refused_word(words, refusal);
    let mut lines = Vec::new();

    if let Some(at) = refused {
        for other in other_spellings(command, &words[at]) {
            lines.push(replaced(words, at, &other));
        }
    }

    let phrases = PHRASES.iter();
    lines.extend(phrases.filter_map(|(typed, meant)| rephrased(words, depth, typed, meant)));
    lines.extend(with_first_flag_last(words));

    if let Some(at) = refused {
        lines.extend(with_equals_sign(words, at));
        if SUPERFLUOUS_FLAGS.contains(&words[at].as_str()) {
            lines.push(replaced(words, at, ""));
        }
        if let Some(guess) = guess_of_parser(refusal) {
            lines.push(replaced(words, at, guess));
        }
    }

    lines.retain(|line| !line.is_empty());
    lines
}

/// Command that the first words name, and the number of these words.
pub(super) fn named_command<'a>(program: &'a Command, words: &[String]) -> (&'a Command, usize) {
    let mut command = program;
    for (depth, word) in words.iter().enumerate() {
        match command.find_subcommand(word) {
            Some(below) => command = below,
            None => return (command, depth),
        }
    }
    (command, words.len())
}

/// Position of the word that the parser does not know.
fn refused_word(words: &[String], refusal: &Error) -> Option<usize> {
    let context = refusal
        .get(ContextKind::InvalidSubcommand)
        .or(refusal.get(ContextKind::InvalidArg));
    let Some(ContextValue::String(refused)) = context else {
        return None;
    };

    // The parser names a flag without its value, and only the first letter after a single hyphen.
    let exact = words.iter().position(|word| name_of(word) == refused);
    exact.or_else(|| words.iter().position(|word| word.starts_with(refused)))
}

fn guess_of_parser(refusal: &Error) -> Option<&str> {
    let context = refusal
        .get(ContextKind::SuggestedSubcommand)
        .or(refusal.get(ContextKind::SuggestedArg));
    match context? {
        ContextValue::String(guess) => Some(guess),
        // The best guess is the last one.
        ContextValue::Strings(guesses) => guesses.last().map(String::as_str),
        _ => None,
    }
}

/// Word without the value in `--flag=value`.
fn name_of(word: &str) -> &str {
    word.split_once('=').map_or(word, |(name, _)| name)
}

/// Texts that a refused word after this command may stand for.
fn other_spellings(command: &Command, word: &str) -> Vec<String> {
    let name = name_of(word);
    let lower = name.to_lowercase();
    let mut spellings = Vec::new();

    if name.contains(blanks::is_unusual) {
        spellings.push(blanks::plain(name));
    }
    if FORMAT_FLAGS.contains(&word) {
        spellings.push(word.replace("--", "-o "));
    }

    let bare = lower.trim_start_matches(DASHES);
    let mut names = vec![format!("{bare}s"), bare.trim_end_matches('s').to_owned()];
    if lower.starts_with(DASHES) && !bare.is_empty() {
        let hyphens = if bare.len() == 1 { "-" } else { "--" };
        names.push(format!("{hyphens}{}", bare.replace('_', "-")));
    }
    for group in SYNONYMS {
        if group.split(' ').any(|synonym| synonym == lower) {
            names.extend(group.split(' ').map(str::to_owned));
        }
    }
    names.push(bare.to_owned());

    // Any other word could pass as the name of a user.
    names.retain(|other| other.starts_with('-') || command.find_subcommand(other).is_some());
    spellings.extend(names);
    spellings
}

/// Line with the words of `text` in place of the name at this position.
fn replaced(words: &[String], at: usize, text: &str) -> Vec<String> {
    let mut new: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
    if let Some(last) = new.last_mut() {
        last.push_str(&words[at][name_of(&words[at]).len()..]);
    }
    [&words[..at], &new, &words[at + 1..]].concat()
}

/// Line with the `meant` start in place of the `typed` one. The first `depth` words are commands.
fn rephrased(words: &[String], depth: usize, typed: &str, meant: &str) -> Option<Vec<String>> {
    let is_placeholder = |part: &str| part.starts_with(char::is_uppercase);
    let (start, rest) = words.split_at_checked(typed.split(' ').count())?;

    let mut arguments = Vec::new();
    for (at, (part, word)) in typed.split(' ').zip(start).enumerate() {
        if is_placeholder(part) && at >= depth && fits(part, word) {
            arguments.push(word.clone());
        } else if is_placeholder(part) || !part.eq_ignore_ascii_case(word) {
            return None;
        }
    }

    let mut arguments = arguments.into_iter();
    let mut line = Vec::new();
    for part in meant.split_whitespace() {
        if is_placeholder(part) {
            line.extend(arguments.next());
        } else {
            line.push(part.to_owned());
        }
    }
    line.extend_from_slice(rest);
    Some(line)
}

fn fits(placeholder: &str, word: &str) -> bool {
    match placeholder {
        _ if word.starts_with(DASHES) => false,
        "ID" => word.starts_with("c-"),
        "TOPIC" => word.contains(':'),
        _ => true,
    }
}

/// Lines with the first flag at their end, with and without a value: flags follow their command.
fn with_first_flag_last(words: &[String]) -> Vec<Vec<String>> {
    let Some(at) = words.iter().position(|word| word.starts_with('-')) else {
        return Vec::new();
    };

    let moved = |length| {
        let (flag, rest) = words[at..].split_at_checked(length)?;
        Some([&words[..at], rest, flag].concat())
    };
    [2, 1].into_iter().filter_map(moved).collect()
}

/// Line in which the word at this position is the optional value of the flag before it.
fn with_equals_sign(words: &[String], at: usize) -> Option<Vec<String>> {
    let (flag, before) = words[..at].split_last()?;
    let is_bare_flag = flag.starts_with("--") && !flag.contains('=');

    let joined = [format!("{flag}={}", words[at])];
    is_bare_flag.then(|| [before, &joined, &words[at + 1..]].concat())
}
