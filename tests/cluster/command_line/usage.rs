//! Help pages, and hints after a slip.

use std::net::TcpListener;

use clap::error::ErrorKind;
use clap::{Command, CommandFactory};
use switchboard_program::command_line::CommandLine;

use crate::harness::verb;

/// Lines as they are typed, and as their hint corrects them.
const SLIPS: &str = "\
version => --version
drain gw-1 => gateways drain gw-1
help drain => gateways drain --help
gateway drain gw-1 => gateways drain gw-1
servers drain chat-1 => gateways drain chat-1
push alice => push user alice
push alan --data 1 => push user alan --data 1
push room:7 --data 1 => push topic room:7 --data 1
push c-8-1 --data 1 => push connection c-8-1 --data 1
push --user alice --data 1 => push user alice --data 1
push users alice -d 1 => push user alice --data 1
push channel news --message 1 => push topic news --data 1
send alice {} => push user alice --data '{}'
broadcast --data 1 => push all --data 1
call charger reset => call user charger --event reset
kick user alice => kick alice
kick connection c-8-1 => kick --connection c-8-1
whereis user alice => whereis alice
whereis --user alice => whereis alice
topics room:7 => topics --prefix room:7
topics list => topics
connections alice => connections --user alice
watch alice => watch --user alice
ban mallory => bans add mallory
unban mallory => bans remove mallory
keys delete chat => keys revoke chat
key add chat push => keys create chat --role push
token create alice => token mint --user alice
get nodes => members
gateways ls => gateways list
backup monday => snapshot save monday
config show => config print
config check gatway => config check gateway
Status => status
stauts => status
status help => status --help
status --json => status -o json
status --format=yaml => status --output=yaml
status --wait clients => status --wait=clients
status -timeout 1s => status --timeout 1s
status \u{2014}wait => status --wait
status\u{a0}--wait => status --wait
status --key_file k => status --key-file k
-o json status => status -o json
gateways -o json drain gw-1 => gateways drain gw-1 -o json
revoke swk_hush => keys revoke …
nodes --api http://me:hush@127.0.0.1:0 => members --api …";

/// Words of the first command in a line of a shell.
fn words_of(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    for c in line.trim_start_matches("source <(").chars() {
        match (c, quote) {
            (c, Some(open)) if c == open => quote = None,
            ('\'' | '"', None) => quote = Some(c),
            (';' | '|' | '>' | '#' | ')', None) => break,
            (' ', None) => words.push(String::new()),
            (c, _) => words.last_mut().unwrap().push(c),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

fn assert_parses(program: &mut Command, example: &str) {
    let Err(error) = program.try_get_matches_from_mut(words_of(example)) else {
        return;
    };

    let needs_file =
        error.kind() == ErrorKind::MissingRequiredArgument && example.contains("--config");
    assert!(needs_file || !error.use_stderr(), "{example}: {error}");
}

#[tokio::test]
async fn every_help_page_has_its_own_flags_first_and_valid_examples() {
    let program = CommandLine::command();
    let mut parser = program.clone();
    let mut pages = vec![(Vec::new(), &program)];

    while let Some((path, command)) = pages.pop() {
        let help = verb(&[&path[..], &["-h"]].concat(), &[]).await.out;
        let (flags, examples) = help.split_once("\nExamples:\n").expect(&help);

        let (_, global) = flags.split_once("\nGlobal options:\n").expect(&help);
        for flag in global
            .lines()
            .filter_map(|line| line.strip_prefix("      --"))
        {
            let name = flag.split(' ').next().unwrap();
            assert!(
                ["config", "log-format", "ca-file"].contains(&name),
                "{help}"
            );
        }

        let name = path.join(" ");
        assert!(examples.contains(name.trim_end_matches(" list")), "{help}");
        let examples = examples.replace("\\\n", "");
        for example in examples.lines().take_while(|line| !line.is_empty()) {
            assert_parses(&mut parser, example.trim());
        }

        for below in command.get_subcommands() {
            pages.push(([&path[..], &[below.get_name()]].concat(), below));
        }
    }
}

#[tokio::test]
async fn a_slip_gets_a_hint_and_runs_nothing() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let api = listener.local_addr().unwrap().to_string();
    let assert_hint = async |typed: &str, hint: &str| {
        let words: Vec<&str> = typed.split(' ').collect();
        let done = verb(&words, &[("SWITCHBOARD_API", &api)]).await;
        assert!(
            done.code == 2 && done.err.contains(hint),
            "{typed}: {done:?}"
        );
    };

    for slip in SLIPS.lines() {
        let (typed, meant) = slip.split_once(" => ").unwrap();
        assert_hint(typed, &format!("did you mean: switchboard {meant}\n")).await;
    }
    for (typed, hint) in [
        ("push topic news", "for example: switchboard push topic"),
        ("bans mallory", "for example: switchboard bans add"),
        ("push all --data @message.json", "--file FILE"),
        ("push all --data {n:1}", "double quotes"),
        ("config check gateway.toml", "--config FILE"),
    ] {
        assert_hint(typed, hint).await;
    }

    assert!(listener.accept().is_err(), "a command has called the API");
}
