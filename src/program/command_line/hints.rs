//! Hints in the error about a command line: the line that was probably meant, or examples.
//!
//! The parser checks each correction, so a hint never names a command or a flag that does not
//! exist. A correction is only shown, and never run.

use std::collections::{BTreeSet, VecDeque};
use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};
use switchboard_runtime::net::http::without_secrets;

use super::{examples, slips};

/// Maximum number of slips that one correction undoes.
const SLIPS_MAX: usize = 3;

/// Maximum number of corrections that the parser checks.
const CANDIDATES_MAX: usize = 300;

/// Maximum number of words in a line that gets a correction.
const WORDS_MAX: usize = 64;

/// Maximum number of examples in an error.
const EXAMPLES_MAX: usize = 3;

/// Maximum length of a word that a hint repeats, in bytes. A longer one may be a token.
const WORD_BYTES_MAX: usize = 64;

/// Command line that the parser understands.
struct Correction {
    words: Vec<String>,
    /// Whether the line has all required arguments.
    is_complete: bool,
}

/// Adds hints to the error about `arguments`. A corrected line begins with `prefix`.
pub(super) fn add(error: &mut Error, program: &mut Command, prefix: &str, arguments: &[OsString]) {
    let words: Vec<String> = arguments
        .iter()
        .skip(1)
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    let correction = match error.kind() {
        ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument | ErrorKind::ArgumentConflict => {
            correct(program, &words)
        }
        ErrorKind::MissingRequiredArgument | ErrorKind::MissingSubcommand => None,
        _ => return,
    };

    let mut tips = Vec::new();
    if let Some(Correction { words, is_complete }) = correction {
        // The parser's own guesses could contradict the correction.
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);

        tips.push(format!("did you mean: {prefix} {}", for_shell(&words)));
        if !is_complete {
            tips.extend(example_tips(program, &words).take(1));
        }
    } else {
        if let Some(ContextValue::StyledStrs(own)) = error.get(ContextKind::Suggested) {
            tips.extend(own.iter().map(ToString::to_string));
        }
        tips.extend(example_tips(program, &words).take(EXAMPLES_MAX));
    }

    let tips = tips.into_iter().map(Into::into).collect();
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
}

/// Finds the valid line that differs from the typed one by the fewest slips.
fn correct(program: &mut Command, typed: &[String]) -> Option<Correction> {
    if typed.len() > WORDS_MAX {
        return None;
    }

    let mut seen = BTreeSet::new();
    let mut candidates = VecDeque::from([(0, typed.to_vec())]);
    while let Some((slip_count, words)) = candidates.pop_front() {
        let line = std::iter::once("switchboard").chain(words.iter().map(String::as_str));
        let refusal = program
            .try_get_matches_from_mut(line)
            .err()
            .filter(Error::use_stderr);
        let is_complete = refusal.is_none();
        let Some(refusal) = refusal.filter(|refusal| !only_lacks_arguments(refusal)) else {
            return Some(Correction { words, is_complete });
        };

        if slip_count == SLIPS_MAX {
            continue;
        }
        for candidate in slips::undo_one(program, &words, &refusal) {
            if seen.len() < CANDIDATES_MAX && seen.insert(candidate.clone()) {
                candidates.push_back((slip_count + 1, candidate));
            }
        }
    }
    None
}

fn only_lacks_arguments(refusal: &Error) -> bool {
    matches!(
        refusal.kind(),
        ErrorKind::MissingRequiredArgument | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    )
}

fn example_tips(program: &Command, words: &[String]) -> impl Iterator<Item = String> {
    // Global flags may stand before the command.
    let start = words
        .iter()
        .position(|word| program.find_subcommand(word).is_some());
    let (command, _) = slips::named_command(program, &words[start.unwrap_or(0)..]);

    examples::of(command)
        .into_iter()
        .map(|example| format!("for example: {example}"))
}

/// Line for a shell, with `…` in place of each word that may be a secret.
fn for_shell(words: &[String]) -> String {
    let mut shown = Vec::new();
    let mut previous = "";
    for word in words {
        shown.push(match word.split_once('=') {
            _ if may_be_secret(previous, word) => String::from("…"),
            Some((flag, value)) if may_be_secret(flag, value) => format!("{}=…", quoted(flag)),
            _ => quoted(word),
        });
        previous = word;
    }
    shown.join(" ")
}

fn may_be_secret(flag: &str, value: &str) -> bool {
    let is_secret_flag = flag.starts_with("--")
        && ["key", "secret", "redis", "message-store"]
            .iter()
            .any(|end| flag.ends_with(end));

    is_secret_flag
        || value.len() > WORD_BYTES_MAX
        || value.contains("swk_")
        || (value.contains('@') && value.contains(':'))
        || (value.contains("://") && without_secrets(value) != value)
}

fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.,:/=@+%".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }

    let visible = word.replace(char::is_control, "\u{fffd}");
    format!("'{}'", visible.replace('\'', r"'\''"))
}
