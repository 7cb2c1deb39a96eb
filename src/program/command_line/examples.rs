//! Examples in the help of commands. A group declares them once, and each of its commands shows
//! those that run it.

use clap::Command;

/// First line of the examples of a command.
const HEADING: &str = "Examples:";

/// Line break inside a long example.
const CONTINUATION: &str = "\\\n    ";

/// Command that a group runs when it stands alone.
const DEFAULT_COMMAND: &str = "list";

/// Passes the examples of each group to its commands, and shows all of them with `-h`, too.
pub(super) fn with_examples(program: Command) -> Command {
    distribute(program, 1)
}

/// `depth` is the number of words that name the group, with the name of the program.
fn distribute(group: Command, depth: usize) -> Command {
    let Some(text) = group.get_after_long_help().map(ToString::to_string) else {
        return group;
    };

    let group = group.mut_subcommands(|mut command| {
        let own: Vec<&str> = lines(&text)
            .filter(|line| command_at(line, depth) == command.get_name())
            .collect();
        if command.get_after_long_help().is_none() && !own.is_empty() {
            command = command.after_long_help(format!("{HEADING}\n  {}", own.join("\n  ")));
        }
        distribute(command, depth + 1)
    });
    group.after_help(text)
}

/// Examples of a command, without their comments.
pub(super) fn of(command: &Command) -> Vec<String> {
    let text = command.get_after_long_help().map(ToString::to_string);
    let text = text.unwrap_or_default().replace(CONTINUATION, "");
    lines(&text)
        .map(|line| without_comment(line).to_owned())
        .collect()
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| line.strip_prefix("  "))
}

fn without_comment(line: &str) -> &str {
    line.split_once("  ").map_or(line, |(command, _)| command)
}

fn command_at(line: &str, depth: usize) -> &str {
    let word = without_comment(line).split(' ').nth(depth);
    word.filter(|word| !word.starts_with('-'))
        .unwrap_or(DEFAULT_COMMAND)
}
