//! `switchboard man`: manual pages, made from the same texts as `--help`.

use std::io;
use std::path::{Path, PathBuf};

use clap::{Arg, Args, Command};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

use super::{CommandError, Exit, print};

/// Name of the program, and so of its main page.
const NAME: &str = "switchboard";

/// Name of the manual, in the head of each page.
const MANUAL: &str = "Switchboard Manual";

/// Exit codes with their meaning.
const EXIT_CODES: [(&str, &str); 6] = [
    ("0", "Done."),
    ("1", "Failed."),
    ("2", "The arguments or the configuration are wrong."),
    ("3", "Not found, or the user is offline."),
    (
        "4",
        "No quorum: the state is unknown, or can't be changed now.",
    ),
    ("5", "The time in --timeout is over."),
];

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard man push | man -l -
  switchboard man --dir ~/.local/share/man/man1"#;

/// Arguments of `man`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct ManArgs {
    /// Command of the page, such as push, or gateways drain. By default, the page of the program
    #[arg(value_name = "COMMAND", conflicts_with = "dir")]
    pub command: Vec<String>,
    /// Write all pages into this directory
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Prints a page, or writes all of them. `program` is the whole command line.
pub fn run(args: &ManArgs, program: &Command) -> Result<(), CommandError> {
    let program = with_full_names(program.clone(), NAME);

    if let Some(dir) = &args.dir {
        let unwritten = |error: io::Error| {
            CommandError::new(
                Exit::Failed,
                format!("man: {} can't be written: {error}", dir.display()),
            )
        };
        std::fs::create_dir_all(dir).map_err(unwritten)?;
        let written = write_all(&program, dir).map_err(unwritten)?;
        return print::line(format!("{written} pages are in {}", dir.display()).as_bytes());
    }

    let mut command = &program;
    for name in &args.command {
        command = command.find_subcommand(name).ok_or_else(|| {
            let known: Vec<&str> = command.get_subcommands().map(Command::get_name).collect();
            let known = if known.is_empty() {
                String::from("none")
            } else {
                known.join(", ")
            };
            CommandError::new(
                Exit::Usage,
                format!("man: there is no command {name:?} here; there are: {known}"),
            )
        })?;
    }

    let mut text = Vec::new();
    page(command, &mut text).expect("memory takes every text");
    print::line(&text)
}

/// Gives every command the name of its page, such as `switchboard-push-user`.
fn with_full_names(command: Command, name: &str) -> Command {
    let command = command
        .display_name(name.to_owned())
        .bin_name(name.replace('-', " "));
    let mut command = command.disable_help_subcommand(true);

    let below: Vec<String> = command
        .get_subcommands()
        .map(|verb| verb.get_name().to_owned())
        .collect();
    for verb in below {
        let full = format!("{name}-{verb}");
        command = command.mut_subcommand(verb, |verb| with_full_names(verb, &full));
    }
    command
}

/// Writes the page of a command and those of its subcommands, and returns their number.
fn write_all(command: &Command, dir: &Path) -> io::Result<usize> {
    let name = command.get_display_name().unwrap_or(NAME);
    page(
        command,
        &mut std::fs::File::create(dir.join(format!("{name}.1")))?,
    )?;

    let mut pages = 1;
    for verb in command.get_subcommands().filter(|verb| !verb.is_hide_set()) {
        pages += write_all(verb, dir)?;
    }
    Ok(pages)
}

/// Writes a page.
fn page(command: &Command, to: &mut dyn io::Write) -> io::Result<()> {
    let title = command.get_display_name().unwrap_or(NAME).to_uppercase();
    let examples = command.get_after_long_help().map(ToString::to_string);
    let is_group = command.get_subcommands().next().is_some();
    let man = Man::new(with_common_options(command.clone()));

    // The library leaves out an empty date, so that the next argument would take its place.
    writeln!(
        to,
        ".TH {title} 1 \"\" \"{NAME} {}\" \"{MANUAL}\"",
        env!("CARGO_PKG_VERSION")
    )?;

    let mut text = Vec::new();
    man.render_name_section(&mut text)?;
    man.render_synopsis_section(&mut text)?;
    man.render_description_section(&mut text)?;
    if is_group {
        man.render_subcommands_section(&mut text)?;
    }
    man.render_options_section(&mut text)?;

    // The library puts an empty line between two breaks, which some readers warn about.
    let text = String::from_utf8_lossy(&text).replace("\n.br\n\n.br\n", "\n.sp\n");
    to.write_all(text.as_bytes())?;

    let mut rest = Roff::new();
    if let Some(examples) = examples {
        rest.control("SH", ["EXAMPLES"]);
        rest.control("nf", []);
        for line in examples.lines().skip_while(|line| !line.starts_with(' ')) {
            rest.text([roman(line.strip_prefix("  ").unwrap_or(line))]);
        }
        rest.control("fi", []);
    }

    rest.control("SH", ["EXIT STATUS"]);
    for (code, meaning) in EXIT_CODES {
        rest.control("TP", []);
        rest.text([bold(code)]);
        rest.text([roman(meaning)]);
    }

    if let Some(parent) = title_of_parent(command) {
        rest.control("SH", ["SEE ALSO"]);
        rest.text([bold(parent), roman("(1)")]);
    }
    rest.to_writer(to)
}

/// Name of the page above.
fn title_of_parent(command: &Command) -> Option<&str> {
    command
        .get_display_name()?
        .rsplit_once(&format!("-{}", command.get_name()))
        .map(|(parent, _)| parent)
}

/// Adds the options that all subcommands have in common, so that the page of `push` explains them.
fn with_common_options(command: Command) -> Command {
    let common = common_options(&command);
    command.args(common)
}

/// Options that all subcommands have, with the same help, and the command itself does not.
fn common_options(command: &Command) -> Vec<Arg> {
    let verbs: Vec<&Command> = command.get_subcommands().collect();
    let has = |verb: &Command, option: &Arg| {
        let same =
            |arg: &Arg| arg.get_id() == option.get_id() && arg.get_help() == option.get_help();
        verb.get_arguments().any(same)
    };

    let options = verbs
        .first()
        .into_iter()
        .flat_map(|verb| verb.get_arguments());
    let new = options.filter(|option| {
        !option.is_positional()
            && command
                .get_arguments()
                .all(|known| known.get_id() != option.get_id())
    });
    new.filter(|option| verbs.iter().all(|verb| has(verb, option)))
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::ClientVerb;
    use super::*;

    #[derive(Debug, Parser)]
    #[command(name = "switchboard", version)]
    struct Line {
        #[command(subcommand)]
        _verb: ClientVerb,
    }

    fn text(verb: &str) -> String {
        let program = with_full_names(<Line as clap::CommandFactory>::command(), NAME);
        let mut page = Vec::new();
        super::page(program.find_subcommand(verb).unwrap(), &mut page).unwrap();
        String::from_utf8(page).unwrap().replace("\\-", "-")
    }

    #[test]
    fn the_page_of_a_group_explains_the_options_of_its_subcommands() {
        let page = text("push");
        for part in [
            "SWITCHBOARD-PUSH",
            "switchboard-push-user(1)",
            "--ttl",
            "--except",
            "EXAMPLES",
            "EXIT STATUS",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
        assert!(
            !page.contains("[\\fB--rate"),
            "only some subcommands have it: {page}"
        );
    }
}
