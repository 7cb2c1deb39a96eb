//! Values in any letter case, for all flags that take fixed words. Names stay as they are given.

use clap::builder::{PossibleValue, PossibleValuesParser, StringValueParser, TypedValueParser};
use clap::{Arg, Command};

use super::raw::{is_switch, switch};

/// Flags with fixed words that only the API checks, because later releases have more of them.
const WORDS_OF_THE_API: [&str; 2] = ["role", "types"];

/// Makes a command and all commands below it take fixed words in any letter case.
pub(crate) fn in_any_case(command: Command) -> Command {
    command.mut_args(ignore_case).mut_subcommands(in_any_case)
}

fn ignore_case(arg: Arg) -> Arg {
    if !arg.get_action().takes_values() {
        return arg;
    }

    let arg = arg.ignore_case(true);
    if WORDS_OF_THE_API.contains(&arg.get_long().unwrap_or_default()) {
        return arg.value_parser(StringValueParser::new().map(|text| text.to_ascii_lowercase()));
    }

    // The default parser of a `bool` knows two values, and only in lower case.
    if is_switch(&arg) && arg.get_possible_values().len() == 2 {
        let values = PossibleValuesParser::new([
            PossibleValue::new("true").aliases(["1", "yes", "on"]),
            PossibleValue::new("false").aliases(["0", "no", "off"]),
        ]);
        return arg.value_parser(values.try_map(|text| switch(&text)));
    }
    arg
}
