//! Groups of commands in the help of the program. clap has only one heading for all commands.

use std::fmt::Write;

use clap::Command;
use clap::builder::StyledStr;

use super::{GLOBAL, TERM_WIDTH_MAX};

/// Headings with their commands.
const GROUPS: [(&str, &str); 7] = [
    ("Run", "dev serve directory gateway bridge"),
    ("Set up", "init config cert profiles completion man"),
    (
        "Look",
        "status health whereis history connections topics watch audit",
    ),
    ("Send", "push call messages member-rules webhooks"),
    ("Control access", "keys token apps kick logout bans"),
    ("Operate", "members gateways servers bench"),
    ("Back up and recover", "snapshot check force-new-cluster"),
];

/// Lists the commands in the help below their headings.
pub(super) fn with_groups(program: Command) -> Command {
    let style = *program.get_styles().get_header();
    let list = list(&program);
    let plain = list.to_string();
    let styled = list.ansi().to_string();

    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (plain, styled) in plain.lines().zip(styled.lines()) {
        let name = plain.strip_prefix("  ").map(first_word);
        let begun = GROUPS.iter().find(|(_, it)| name == Some(first_word(it)));
        if let Some((heading, _)) = begun {
            let _ = writeln!(template, "\n{style}{heading}:{style:#}");
        }
        let _ = writeln!(template, "{styled}");
    }

    let _ = write!(
        template,
        "\n{style}{GLOBAL}:{style:#}\n{{options}}{{after-help}}"
    );
    program.help_template(template)
}

fn first_word(text: &str) -> &str {
    text.split(' ').next().unwrap_or_default()
}

fn names() -> impl Iterator<Item = &'static str> {
    GROUPS.iter().flat_map(|(_, names)| names.split(' '))
}

/// All commands in the order of the groups, as clap lays them out.
fn list(program: &Command) -> StyledStr {
    let line = |name: &'static str| {
        let about = program.find_subcommand(name)?.get_about()?;
        Some(Command::new(name).about(about.clone()))
    };

    Command::new("commands")
        .subcommands(names().filter_map(line))
        .disable_help_subcommand(true)
        .max_term_width(TERM_WIDTH_MAX)
        .help_template("\n{subcommands}")
        .render_help()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::super::CommandLine;
    use super::*;

    #[test]
    fn each_command_stands_in_one_group() {
        let mut program = with_groups(CommandLine::command());
        let mut all: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = names().collect();
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(all, grouped);

        let help = program.render_help().to_string();
        for (heading, names) in GROUPS {
            let start = format!("\n\n{heading}:\n  {} ", first_word(names));
            assert!(help.contains(&start), "{heading}: {help}");
        }
    }
}
