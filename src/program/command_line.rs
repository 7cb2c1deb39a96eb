//! The command line: parses verbs and settings, and runs the verb.

mod examples;
mod groups;
mod hints;
mod slips;

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{
    ArgMatches, Args, Command, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum,
};
use switchboard_api::logs::{self, LogFormat};
use switchboard_runtime::net::http::Authorities;

use crate::cli::{
    ClientVerb, CommandError, Exit, HealthArgs, ManArgs, OutputOptions, SHELL_VARIABLE,
    answer_shell, check_health, note, print_line, print_manual,
};
use crate::config::{
    ConfigError, DevArgs, DirectoryArgs, FileFlags, GatewayArgs, ROLES, ServeArgs, SettingNames,
    Variables, apply_environment, apply_file, check_together, file_of, in_any_case, own_apis,
    print, with_clean_flags,
};
use crate::roles;

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard dev                      # a whole cluster on this machine
  switchboard serve --data-dir data    # durable and secured
  switchboard status
  switchboard push user alice --event hello --data '{"n":1}'
  switchboard help push                # or: man switchboard-push"#;

/// Examples in the help of `config`.
const CONFIG_EXAMPLES: &str = "Examples:
  switchboard config check --config gateway.toml
  switchboard config check serve --data-dir data
  switchboard config print --config gateway.toml
  switchboard config print gateway    # the defaults of a role";

/// Heading of the flags of all commands, which the help shows after a command's own.
const GLOBAL: &str = "Global options";

/// Widest help, in columns.
const TERM_WIDTH_MAX: usize = 120;

/// A Raft-consistent connection directory for WebSocket clusters
#[derive(Debug, Parser)]
#[command(name = "switchboard", version, max_term_width = TERM_WIDTH_MAX, after_long_help = EXAMPLES)]
pub struct CommandLine {
    /// TOML file with a table of settings per role. Flags and environment override it
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "FILE", env = "SWITCHBOARD_CONFIG")]
    config: Option<PathBuf>,

    /// Format of log lines on stderr
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL,
        value_enum,
        env = "SWITCHBOARD_LOG_FORMAT",
        default_value = "text"
    )]
    log_format: LogFormatArg,

    /// Certificates (PEM) of authorities to trust for `https://` and `rediss://` URLs, besides
    /// those of the system
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "FILE", env = "SWITCHBOARD_CA_FILE")]
    ca_file: Option<PathBuf>,

    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum LogFormatArg {
    Text,
    Json,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Dev(Box<DevArgs>),
    Serve(Box<ServeArgs>),
    Directory(Box<DirectoryArgs>),
    Gateway(Box<GatewayArgs>),
    /// Check or print the configuration without starting anything
    #[command(subcommand, after_long_help = CONFIG_EXAMPLES)]
    Config(ConfigVerb),
    /// Print a manual page, or write all of them into a directory
    Man(ManArgs),
    Health(HealthArgs),
    #[command(flatten)]
    Client(Box<ClientVerb>),
}

#[derive(Debug, Subcommand)]
enum ConfigVerb {
    /// Check the settings of each role in the file, also against each other, or those of the given
    /// role and flags
    Check(RoleArgs),
    /// Print every setting with its value and source, for each role in the file or for the given
    /// role and flags
    Print(PrintArgs),
}

#[derive(Debug, Args)]
struct PrintArgs {
    #[command(flatten)]
    form: ConfigFormatArgs,
    #[command(flatten)]
    role: RoleArgs,
}

#[derive(Debug, Args)]
struct ConfigFormatArgs {
    /// Format: TOML, a configuration file with the same settings, or JSON or YAML
    #[arg(short = 'o', long = "output", value_enum, default_value_t)]
    output: ConfigFormat,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, ValueEnum)]
enum ConfigFormat {
    #[default]
    Toml,
    Json,
    Yaml,
}

#[derive(Debug, Args)]
struct RoleArgs {
    /// Role and its flags, as for starting it
    #[arg(
        value_name = "ROLE FLAGS",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    role: Vec<OsString>,
}

/// Command with the values of the file and the environment as defaults, and the settings that come
/// from each of the two.
struct ConfiguredCommand {
    command: Command,
    of_file: FileFlags,
    variables: Variables,
}

/// Parsed command line, with the sources of its settings.
struct Invocation {
    command_line: CommandLine,
    of_file: FileFlags,
    names: SettingNames,
}

/// Runs the command line of the process.
pub async fn run(arguments: Vec<OsString>) -> ExitCode {
    let code = run_verb(arguments.clone()).await;

    // Docker reserves the other exit codes of a health check.
    if code != ExitCode::SUCCESS && is_health(&arguments) {
        ExitCode::FAILURE
    } else {
        code
    }
}

/// Whether the verb is `health`, also in a command line that can't be parsed.
fn is_health(arguments: &[OsString]) -> bool {
    let command = CommandLine::command();
    let verb = arguments
        .iter()
        .skip(1)
        .find_map(|word| command.find_subcommand(word));
    verb.is_some_and(|verb| verb.get_name() == "health")
}

async fn run_verb(arguments: Vec<OsString>) -> ExitCode {
    let file = file_of(&arguments, &variable);
    if let Some(shell) = variable(OsStr::new(SHELL_VARIABLE)) {
        // Completion also works with a configuration that has mistakes.
        let command = match configured_command(file.as_ref()) {
            Ok(configured) => configured.command,
            Err(_) => CommandLine::command(),
        };
        return answer_shell(&command, &shell, &arguments).await.into();
    }

    let Invocation {
        command_line,
        of_file,
        names,
    } = match parse("switchboard", arguments, file.as_ref()) {
        Ok(parsed) => parsed,
        Err(refused) => return refused,
    };

    logs::init_logs(match command_line.log_format {
        LogFormatArg::Text => LogFormat::Text,
        LogFormatArg::Json => LogFormat::Json,
    });
    if command_line.verb.is_service() {
        logs::queue_logs();
    }
    match command_line.authorities() {
        Ok(Some(authorities)) => authorities.trust(),
        Ok(None) => {}
        Err(ConfigError(message)) => {
            note(&format!("switchboard: {}", names.rename(&message)));
            return Exit::Usage.into();
        }
    }
    if let Some(advice) = command_line.verb.advice()
        && !roles::is_dev_child()
    {
        tracing::warn!("{}", names.rename(&advice));
    }

    let done = match command_line.verb {
        Verb::Dev(args) => roles::dev(*args).await,
        Verb::Serve(args) => roles::serve(*args).await,
        Verb::Directory(args) => roles::directory(*args).await,
        Verb::Gateway(args) => roles::gateway(*args).await,
        Verb::Config(ConfigVerb::Check(args)) => check(args, &of_file, file.as_ref()).await,
        Verb::Config(ConfigVerb::Print(args)) => print(args, file.as_ref()),
        Verb::Man(args) => print_manual(&args, &program()),
        Verb::Health(args) => return health(&args, file.as_deref()).await.into(),
        Verb::Client(verb) => return verb.run().await.into(),
    };

    match done {
        Ok(()) => Exit::Done.into(),
        Err(CommandError { exit, message }) => {
            let message = names.rename(&message);
            CommandError { exit, message }.report();
            exit.into()
        }
    }
}

/// Checks the process that the arguments name, or else the environment or the file.
async fn health(args: &HealthArgs, file: Option<&Path>) -> Exit {
    let own = own_apis(file, &variable);
    match check_health(args, own).await {
        Ok(()) => Exit::Done,
        Err(error) => {
            error.report();
            Exit::Failed
        }
    }
}

impl Verb {
    /// Whether the process serves others, who must not wait for the reader of its log.
    fn is_service(&self) -> bool {
        match self {
            Self::Dev(_) | Self::Serve(_) | Self::Directory(_) | Self::Gateway(_) => true,
            Self::Client(verb) => matches!(**verb, ClientVerb::Bridge(_)),
            _ => false,
        }
    }

    /// Advice on the settings of a role.
    fn advice(&self) -> Option<String> {
        match self {
            Self::Dev(args) => args.tokens.advice(),
            Self::Gateway(args) => args.tokens.advice(),
            Self::Serve(args) => args.advice(),
            _ => None,
        }
    }
}

/// Reads an environment variable of the process.
fn variable(name: &OsStr) -> Option<OsString> {
    std::env::var_os(name)
}

impl CommandLine {
    /// Authorities to trust besides those of the system.
    fn authorities(&self) -> Result<Option<Authorities>, ConfigError> {
        if let Some(file) = &self.ca_file {
            crate::start_files::note("--ca-file", file);
        }
        let read = self.ca_file.as_deref().map(Authorities::read).transpose();
        read.map_err(|error| ConfigError(format!("--ca-file: {error}")))
    }
}

/// Parses the command line. On failure, the error has been printed already. Its hints have
/// `prefix` before the verb.
fn parse(
    prefix: &str,
    arguments: Vec<OsString>,
    file: Option<&PathBuf>,
) -> Result<Invocation, ExitCode> {
    let refused = |error: CommandError| {
        error.report();
        ExitCode::from(error.exit)
    };
    let ConfiguredCommand {
        mut command,
        of_file,
        variables,
    } = configured_command(file).map_err(refused)?;

    let names = SettingNames::new(&arguments, &of_file, &variables);
    let arguments = with_clean_flags(&command, arguments).map_err(|error| refused(error.into()))?;
    let parsed = command
        .try_get_matches_from_mut(&arguments)
        .and_then(|matches: ArgMatches| CommandLine::from_arg_matches(&matches));
    let command_line = parsed.map_err(|mut error| {
        hints::add(&mut error, &mut command, prefix, &arguments);

        let kind = match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => ExitCode::from(Exit::Done),
            _ => ExitCode::from(Exit::Usage),
        };
        // There is no other place to report that printing failed.
        let _ = names.explain(error).print();
        kind
    })?;

    Ok(Invocation {
        command_line,
        of_file,
        names,
    })
}

/// All commands, without the settings of the file and the environment.
fn program() -> Command {
    let program = examples::with_examples(CommandLine::command());
    in_any_case(groups::with_groups(program))
}

fn configured_command(file: Option<&PathBuf>) -> Result<ConfiguredCommand, CommandError> {
    let (command, of_file) = match file {
        Some(file) => {
            apply_file(program(), file).map_err(|error| ConfigError(error.to_string()))?
        }
        None => (program(), FileFlags::new()),
    };

    let (command, variables) = apply_environment(command, &variable);
    Ok(ConfiguredCommand {
        command,
        of_file,
        variables,
    })
}

/// Prints the settings of a role, even if required ones are missing.
fn print(args: PrintArgs, file: Option<&PathBuf>) -> Result<(), CommandError> {
    let ConfiguredCommand {
        command,
        of_file: file_flags,
        variables,
    } = configured_command(file)?;
    let of_file = |verb: &str| {
        let table = file_flags.get(verb);
        table.map_or(&[][..], Vec::as_slice)
    };
    let of_environment = |table: &str| variables.get(table).map_or(&[][..], Vec::as_slice);

    let mut given = roles_in_file(&file_flags);
    if !args.role.role.is_empty() {
        given = vec![args.role.role];
    } else if given.is_empty() {
        given = vec![vec!["directory".into()], vec!["gateway".into()]];
    }

    let mut form = args.form.output;
    let mut tables = Vec::new();
    for role in given {
        let name = role[0].to_string_lossy().into_owned();
        if !ROLES.contains(&&*name) {
            return Err(no_role(&name).into());
        }
        let verb = command
            .find_subcommand(&name)
            .ok_or_else(|| no_role(&name))?;

        // The output format may also stand among the flags of the role.
        let lenient = command.clone().mut_subcommand(&name, |verb| {
            ConfigFormatArgs::augment_args(verb.mut_args(|arg| arg.required(false)))
        });
        let arguments: Vec<OsString> = [OsString::from("switchboard")]
            .into_iter()
            .chain(role)
            .collect();
        let names = SettingNames::new(&arguments, &file_flags, &variables);
        let arguments = with_clean_flags(&lenient, arguments)?;
        let matches = lenient.try_get_matches_from(arguments);
        let matches = matches.map_err(|error| ConfigError(names.explain(error).to_string()))?;
        let (_, of_role) = matches.subcommand().expect("it was given");
        if of_role.value_source("output") == Some(ValueSource::CommandLine) {
            form = *of_role.get_one("output").expect("it has a default");
        }

        // In TOML, the settings of all verbs have to stand above the first table.
        if tables.is_empty() {
            let mut of_all = print::settings(&command, &matches, of_file(""), of_environment(""));
            // A configuration file can't name another one.
            of_all.retain(|setting| setting.name != "config");
            tables.push(print::SettingTable {
                role: String::new(),
                settings: of_all,
            });
        }
        let settings = print::settings(verb, of_role, of_file(&name), of_environment(&name));
        tables.push(print::SettingTable {
            role: name,
            settings,
        });
    }

    match form {
        ConfigFormat::Toml => print_line(print::toml_text(&tables).trim_end().as_bytes()),
        ConfigFormat::Json => print_line(print::json(&tables).to_string().as_bytes()),
        ConfigFormat::Yaml => OutputOptions::yaml().value(&print::json(&tables)),
    }
}

/// Roles that have a table in the file, each as a command line without flags.
fn roles_in_file(of_file: &FileFlags) -> Vec<Vec<OsString>> {
    let roles = of_file.keys().filter(|role| !role.is_empty());
    roles.map(|role| vec![OsString::from(role)]).collect()
}

fn no_role(name: &str) -> ConfigError {
    let roles = ROLES.join(", ");
    ConfigError(format!(
        "{name} is no role; there are {roles}. Give a file with --config FILE"
    ))
}

/// Checks the given role, or every role that has a table in the file.
async fn check(
    args: RoleArgs,
    of_file: &FileFlags,
    file: Option<&PathBuf>,
) -> Result<(), CommandError> {
    let given: Vec<Vec<OsString>> = if args.role.is_empty() {
        roles_in_file(of_file)
    } else {
        vec![args.role]
    };
    if given.is_empty() {
        return Err(ConfigError(String::from(
            "nothing to check: give --config FILE, or a role and its flags",
        ))
        .into());
    }

    let mut leases = Vec::new();
    let mut elections = Vec::new();
    for role in given {
        let name = role[0].to_string_lossy().into_owned();
        if Path::new(&name).extension().is_some() && !name.starts_with('-') {
            return Err(no_role(&name).into());
        }

        let arguments = [OsString::from("switchboard")]
            .into_iter()
            .chain(role)
            .collect();
        let Invocation {
            command_line,
            names,
            ..
        } = parse("switchboard config check", arguments, file)
            .map_err(|_| ConfigError(format!("[{name}] can't be used; see above")))?;

        let named = |ConfigError(message)| ConfigError(names.rename(&message));
        command_line.authorities().map_err(named)?;
        if let Some(advice) = command_line.verb.advice()
            && !roles::is_dev_child()
        {
            eprintln!("{name}: {}", names.rename(&advice));
        }

        let shortages = match command_line.verb {
            Verb::Dev(args) => roles::shortages_of_dev(args.gateways().await.map_err(named)?),
            Verb::Serve(args) => check_both_roles(&args).await.map_err(named)?,
            Verb::Directory(args) => {
                let mut settings = args.settings().await.map_err(named)?;
                elections.push(settings.election.1);
                Vec::from_iter(roles::fit_node(&mut settings))
            }
            Verb::Gateway(args) => {
                let mut settings = args.settings().await.map_err(named)?;
                leases.push(settings.lease);
                Vec::from_iter(roles::fit_gateway(&mut settings))
            }
            _ => return Err(no_role(&name).into()),
        };

        for shortage in shortages {
            note(&format!("{name}: {shortage}"));
        }
        print_line(format!("{name}: ok").as_bytes())?;
    }

    check_together(&leases, &elections)?;
    Ok(())
}

/// Checks a process with a node and a gateway, and returns its shortages.
async fn check_both_roles(args: &ServeArgs) -> Result<Vec<String>, ConfigError> {
    let (mut node, mut gateway) = args.check().await?;
    if args.has_peers() {
        check_together(&[gateway.lease], &[node.election.1])?;
    }
    Ok(Vec::from_iter(roles::fit_serve(&mut node, &mut gateway)))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use clap::CommandFactory;

    use super::*;

    fn apply(text: &str) -> Result<(Command, FileFlags), String> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        apply_file(CommandLine::command(), file.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn the_file_gives_defaults_and_flags_beat_them() {
        let text = "log-format = 'json'\n[client]\napi = ['http://a', 'http://b']\n[gateway]\nid = 'gw-1'\nlisten_api = 'x:1'\n\
                    listen-peer = 'x:2'\npolicy = 'newest_wins'\nlisten-clients = 'x:3'\ndirectory = ['d:1', 'd:2']\ninsecure = true";
        let (command, set) = apply(text).unwrap();
        assert_eq!(set.keys().collect::<Vec<_>>(), ["", "gateway"]);
        let matches = command
            .clone()
            .try_get_matches_from(["switchboard", "gateway", "--id", "gw-2"])
            .unwrap();
        let (_, gateway) = matches.subcommand().unwrap();
        assert_eq!(gateway.get_one::<String>("id").unwrap(), "gw-2");
        assert_eq!(
            gateway
                .get_many::<String>("directory")
                .unwrap()
                .collect::<Vec<_>>(),
            ["d:1", "d:2"]
        );
        assert!(gateway.get_flag("insecure"));
        assert_eq!(
            gateway.get_raw("policy").unwrap().collect::<Vec<_>>(),
            ["newest_wins"]
        );
        let matches = command
            .try_get_matches_from(["switchboard", "gateways", "list"])
            .unwrap();
        let list = matches.subcommand().unwrap().1.subcommand().unwrap().1;
        assert_eq!(
            list.get_many::<String>("api").unwrap().collect::<Vec<_>>(),
            ["http://a", "http://b"]
        );
    }

    /// Settings of a gateway as `config print` shows them, for these variables and arguments.
    fn printed(
        variables: &[(&str, &str)],
        arguments: &[&str],
    ) -> Result<Vec<print::Setting>, String> {
        let environment = |name: &OsStr| {
            variables
                .iter()
                .find(|(known, _)| OsStr::new(known) == name)
                .map(|(_, value)| OsString::from(value))
        };
        let (command, of_file) =
            apply("[gateway]\nlease = '7s'\nping = '20s'\nadvertise_peer = ''").unwrap();
        let (command, variables) = apply_environment(command, &environment);
        let needed = [
            "--id=gw-1",
            "--directory=d:1",
            "--listen-clients=c:1",
            "--listen-api=a:1",
            "--listen-peer=p:1",
        ];
        let arguments: Vec<OsString> = ["switchboard", "gateway"]
            .iter()
            .chain(&needed)
            .chain(arguments)
            .map(OsString::from)
            .collect();
        let names = SettingNames::new(&arguments, &of_file, &variables);
        let arguments = with_clean_flags(&command, arguments).map_err(|error| error.0)?;
        let matches = command
            .clone()
            .try_get_matches_from(arguments)
            .map_err(|error| names.explain(error).to_string())?;
        let verb = command.find_subcommand("gateway").unwrap();
        let of_verb = matches.subcommand().unwrap().1;
        Ok(print::settings(
            verb,
            of_verb,
            &of_file["gateway"],
            &variables["gateway"],
        ))
    }

    #[test]
    fn variables_are_read_as_containers_pass_them() {
        let of = |variables: &[(&str, &str)], arguments: &[&str], name: &str| {
            let settings = printed(variables, arguments).unwrap();
            let setting = settings
                .into_iter()
                .find(|setting| setting.name == name)
                .unwrap();
            (
                setting
                    .value
                    .map(|value| value.to_string().replace('"', "")),
                setting.from,
            )
        };
        for (variable, value, name, meant) in [
            (
                "SWITCHBOARD_ADVERTISE_PEER",
                "",
                "advertise_peer",
                (None, "default"),
            ),
            ("SWITCHBOARD_LEASE", "", "lease", (Some("7s"), "file")),
            (
                "SWITCHBOARD_LEASE",
                "\"30 s\"\n",
                "lease",
                (Some("30 s"), "environment"),
            ),
            (
                "SWITCHBOARD_INSECURE",
                "1",
                "insecure",
                (Some("true"), "environment"),
            ),
            (
                "SWITCHBOARD_INSECURE",
                "Off",
                "insecure",
                (Some("false"), "environment"),
            ),
            (
                "SWITCHBOARD_INSECURE",
                " ",
                "insecure",
                (Some("false"), "default"),
            ),
            (
                "SWITCHBOARD_CLIENT_TOKEN_AUDIENCE",
                " a, b ,",
                "client_token_audience",
                (Some("[a, b]"), "environment"),
            ),
        ] {
            let (value, from) = of(&[(variable, value)], &[], name);
            assert_eq!((value.as_deref(), from), meant, "{variable}");
        }
        let insecure = [("SWITCHBOARD_INSECURE", "1")];
        for (flag, meant) in [
            ("--insecure=false", "false"),
            ("--insecure", "true"),
            ("--insecure=YES", "true"),
        ] {
            assert_eq!(
                of(&insecure, &[flag], "insecure"),
                (Some(meant.to_owned()), "flag"),
                "{flag}"
            );
        }
        let quoted = [
            "--cluster=\"a b\"",
            "--trusted-proxies",
            "10.0.0.0/8, 192.0.2.7,",
        ];
        assert_eq!(
            of(&[], &quoted, "cluster"),
            (Some(String::from("a b")), "flag")
        );
        assert_eq!(
            of(&[], &quoted, "trusted_proxies"),
            (Some(String::from("[10.0.0.0/8, 192.0.2.7]")), "flag")
        );
    }

    #[test]
    fn roles_have_only_long_flags_with_one_value() {
        let mut program = program();
        program.build();

        for role in ROLES.map(|name| program.find_subcommand(name).unwrap()) {
            assert!(!role.has_subcommands(), "{role}");
            for arg in role.get_arguments() {
                let values_max = arg.get_num_args().unwrap().max_values();
                assert!(arg.get_long().is_some() && values_max <= 1, "{role} {arg}");
            }
        }
    }

    #[test]
    fn only_the_flags_of_a_role_are_cleaned() {
        let (command, _) = apply_environment(program(), &|_| None);
        let cleaned = |line: &str| {
            let arguments = line.split('|').map(OsString::from).collect();
            let words = with_clean_flags(&command, arguments).unwrap();
            let mut words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
            words[2..].sort();
            words.join("|")
        };

        assert_eq!(
            cleaned(
                "x|--log-format|json|gateway|--lease| '5s'|--insecure|--directory=a:1,|--directory|b:1"
            ),
            "x|gateway|--directory=a:1|--directory=b:1|--insecure=true|--lease=5s|--log-format=json"
        );
        for kept in ["x|whereis|'a'", "x|gateway|--id='a'|--no-such-flag"] {
            assert_eq!(cleaned(kept), kept);
        }
    }

    #[test]
    fn variables_that_kubernetes_injects_for_a_service_are_none_of_ours() {
        let (_, variables) = apply_environment(CommandLine::command(), &|_| None);
        let names: Vec<String> = variables
            .into_values()
            .flatten()
            .map(|variable| variable.name)
            .collect();
        assert!(names.iter().any(|name| name == "SWITCHBOARD_LISTEN_API"));
        for ours in names {
            let is_injected = ["_PORT", "_HOST", "_TCP", "_UDP", "_PROTO", "_ADDR"]
                .iter()
                .any(|end| ours.ends_with(end));
            assert!(
                !is_injected && !ours.contains("_SERVICE_PORT_"),
                "{ours} may be set for a service of that name"
            );
        }
    }

    #[test]
    fn messages_name_a_setting_as_it_was_given() {
        for (variables, arguments, parts) in [
            (
                &[("SWITCHBOARD_LEASE", "3")][..],
                &[][..],
                &["'SWITCHBOARD_LEASE'", "'3'", "such as 3s"][..],
            ),
            (
                &[("SWITCHBOARD_MAX", "few")],
                &[],
                &["'SWITCHBOARD_MAX'", "'few'", "a whole number, such as 3"],
            ),
            (
                &[("SWITCHBOARD_INSECURE", "maybe")],
                &[],
                &["'SWITCHBOARD_INSECURE'", "true, yes or on"],
            ),
            (
                &[("SWITCHBOARD_LEASE", "3")],
                &["--lease", "4"],
                &["'--lease <TIME>'", "'4'"],
            ),
            (
                &[],
                &["--advertise-peer", ""],
                &["--advertise-peer is empty", "--advertise-peer HOST:PORT"],
            ),
        ] {
            let refused = printed(variables, arguments).unwrap_err();
            assert!(
                parts.iter().all(|part| refused.contains(part)),
                "{parts:?}: {refused}"
            );
        }
        let (command, of_file) = apply("[gateway]\nlease = '1s'\nping = '1ms'").unwrap();
        let (_, variables) = apply_environment(command, &|name| {
            (name == "SWITCHBOARD_PING").then(|| "2ms".into())
        });
        let names = SettingNames::new(
            &["x", "gateway", "--max=3"].map(OsString::from),
            &of_file,
            &variables,
        );
        assert_eq!(
            names.rename("--lease and --ping, not --max=3 or --client-token-…"),
            "[gateway] lease and SWITCHBOARD_PING, not --max=3 or --client-token-…"
        );
    }

    #[test]
    fn help_shows_no_secret_of_the_file_or_the_environment() {
        let (mut command, _) = apply(
            "[gateway]\nclient_token_hmac_secret_key = 'hush, this is long enough to be one'",
        )
        .unwrap();
        let help = command
            .find_subcommand_mut("gateway")
            .unwrap()
            .render_long_help()
            .to_string();
        assert!(
            help.contains("--client-token-hmac-secret-key") && !help.contains("hush"),
            "{help}"
        );
        let (command, _) =
            apply("[gateway]\nclient_token_jwks_url = 'https://a/keys?key=hush'").unwrap();
        let environment = |name: &OsStr| {
            (name == "SWITCHBOARD_UPSTREAM_URL").then(|| "https://me:hu,hush@b/".into())
        };
        let (mut command, _) = apply_environment(command, &environment);
        let help = command
            .find_subcommand_mut("gateway")
            .unwrap()
            .render_long_help()
            .to_string();
        assert!(
            help.contains("--upstream-url") && !help.contains("hush"),
            "{help}"
        );
    }

    #[test]
    fn what_is_no_setting_is_named() {
        for (text, why) in [
            ("[gatway]", "[gatway]"),
            ("[gateway]\nidd = 'x'", "--idd"),
            ("[gateway]\ninsecure = 7.5", "insecure can't be 7.5"),
            ("colour = 'red'", "--colour"),
            ("[client]\nlease = '3s'", "--lease"),
            ("[gateway", "not TOML"),
        ] {
            let refused = apply(text).unwrap_err();
            assert!(refused.contains(why), "{text}: {refused}");
        }
    }
}
