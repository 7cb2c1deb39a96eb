//! Settings in the forms of shells, compose files and Kubernetes.

use clap::CommandFactory;
use switchboard_program::command_line::CommandLine;
use tokio::process::Command;

use crate::harness::{in_time, verb};

/// Required settings of a gateway, as environment variables.
const GATEWAY: [(&str, &str); 5] = [
    ("SWITCHBOARD_ID", "gw-1"),
    ("SWITCHBOARD_DIRECTORY", "127.0.0.1:7201"),
    ("SWITCHBOARD_LISTEN_CLIENTS", "127.0.0.1:0"),
    ("SWITCHBOARD_LISTEN_API", "127.0.0.1:0"),
    ("SWITCHBOARD_LISTEN_PEER", "127.0.0.1:0"),
];

/// Exit code and output of `config check` with these variables.
async fn checked(arguments: &[&str], variables: &[(&str, &str)]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_switchboard"));
    command
        .env_clear()
        .envs(variables.iter().copied())
        .args(["config", "check"])
        .args(arguments);
    let output = in_time("config check", command.output()).await.unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[tokio::test]
async fn variables_mean_what_stood_in_the_file_of_a_container() {
    let passed = [
        ("SWITCHBOARD_ID", "\"gw-1\""),
        ("SWITCHBOARD_DIRECTORY", "10.0.0.1:7200, 10.0.0.2:7200,\n"),
        ("SWITCHBOARD_LISTEN_API", "0.0.0.0:7100"),
        ("SWITCHBOARD_ADVERTISE_API", " 10.0.0.3:7100 "),
        ("SWITCHBOARD_ADVERTISE_PEER", ""),
        ("SWITCHBOARD_ADVERTISE_URL", ""),
        ("SWITCHBOARD_CLIENT_TOKEN_AUDIENCE", ""),
        ("SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE", ""),
        ("SWITCHBOARD_CONFIG", ""),
        ("SWITCHBOARD_LEASE", "30 s"),
        ("SWITCHBOARD_INSECURE", "1"),
        // Kubernetes sets these variables for a service named `switchboard`.
        ("SWITCHBOARD_PORT", "tcp://10.0.0.9:80"),
        ("SWITCHBOARD_SERVICE_HOST", "10.0.0.9"),
    ];
    let (code, said) = checked(&["gateway"], &[&GATEWAY[..], &passed].concat()).await;
    assert!(code == 0 && said.contains("gateway: ok"), "{code}: {said}");
    let shared = (
        "SWITCHBOARD_CLIENT_TOKEN_JWKS_URL",
        "https://example.com/keys",
    );
    let (code, said) = checked(&["gateway"], &[&GATEWAY[..], &[shared]].concat()).await;
    assert!(
        code == 0 && said.contains("without --client-token-audience") && said.contains(shared.0),
        "{code}: {said}"
    );
}

#[tokio::test]
async fn a_refusal_names_the_variable_the_value_and_what_is_expected() {
    for (variable, value, expected) in [
        ("SWITCHBOARD_LEASE", "1s", "3s to 60s"),
        ("SWITCHBOARD_LEASE", "30", "such as 3s"),
        ("SWITCHBOARD_MAX", "many", "such as 3"),
        ("SWITCHBOARD_INSECURE", "perhaps", "true, yes or on"),
        (
            "SWITCHBOARD_ADVERTISE_PEER",
            "0.0.0.0:7200",
            "such as 10.0.0.1:7200",
        ),
        ("SWITCHBOARD_ADVERTISE_PEER", "10.0.0.1", "10.0.0.1:PORT"),
        (
            "SWITCHBOARD_DIRECTORY",
            "http://10.0.0.1:7100",
            "without a scheme",
        ),
        ("SWITCHBOARD_CLIENT_PATH", "socket", "such as /socket"),
    ] {
        let (code, said) =
            checked(&["gateway"], &[&GATEWAY[..], &[(variable, value)]].concat()).await;
        let is_named = [variable, value, expected]
            .iter()
            .all(|part| said.contains(part));
        assert!(
            code == 2 && is_named && !said.contains("--lease"),
            "{variable}={value}: {code}: {said}"
        );
    }
    let node = [
        "directory",
        "--id=1",
        "--data-dir=d",
        "--listen-api=127.0.0.1:0",
        "--listen-peer=127.0.0.1:0",
    ];
    for (flags, why) in [
        (
            ["--peers=1=127.0.0.1:7201", "--advertise-peer="],
            "--advertise-peer is empty",
        ),
        (
            ["--peers=1=127.0.0.1:7201", "--advertise-peer=10.0.0.1:0"],
            "--advertise-peer 10.0.0.1:0: nobody can connect",
        ),
        (
            ["--peers=1=0.0.0.0:7201", "--join=no"],
            "0.0.0.0 is no address of one machine",
        ),
    ] {
        let (code, said) = checked(&[&node[..], &flags].concat(), &[]).await;
        assert!(code == 2 && said.contains(why), "{flags:?}: {code}: {said}");
    }
}

#[tokio::test]
async fn a_file_of_another_system_is_read_and_its_keys_are_named() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    for (lease, code, part) in [
        ("5s", 0, "gateway: ok"),
        ("1s", 2, "[gateway] lease is 3s to 60s, not 1s"),
    ] {
        let text = format!(
            "\u{feff}[gateway]\r\nlease = '{lease}'\r\ninsecure = 'yes'\r\nadvertise_url = ''\r\n"
        );
        std::fs::write(
            file.path(),
            text.encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect::<Vec<u8>>(),
        )
        .unwrap();
        let variables = [&GATEWAY[..], &[("SWITCHBOARD_CONFIG", path)]].concat();
        let (ended, said) = checked(&["gateway"], &variables).await;
        assert!(ended == code && said.contains(part), "{ended}: {said}");
    }
}

#[tokio::test]
async fn a_node_does_not_advertise_the_address_of_another() {
    let cluster = crate::harness::Cluster::found(2);
    let (arguments, other) = (cluster.node_arguments(1), cluster.peer(2));
    let words = ["config", "check"]
        .into_iter()
        .chain(arguments.iter().map(String::as_str));
    let done = cluster
        .verb(
            &words
                .chain(["--advertise-peer", &other])
                .collect::<Vec<_>>(),
        )
        .await;
    assert!(
        done.code == 2 && done.err.contains("the address of node 2"),
        "{done:?}"
    );
}

/// Words of every command with each of its flags that takes a secret, or a file with one.
fn secret_flags(command: &clap::Command, words: &[&str]) -> Vec<(Vec<String>, String)> {
    let is_secret = |arg: &&clap::Arg| {
        let has_word = |word| arg.get_long().is_some_and(|name| name.contains(word));
        let is_named_so = ["secret", "key", "password", "token", "url"]
            .into_iter()
            .any(has_word);
        arg.get_action().takes_values()
            && !arg.is_require_equals_set()
            && (arg.is_hide_env_values_set() || is_named_so)
    };
    let flags = command
        .get_arguments()
        .filter(is_secret)
        .filter_map(clap::Arg::get_long);
    let own = flags.map(|flag| {
        (
            words.iter().map(|word| (*word).to_owned()).collect(),
            format!("--{flag}"),
        )
    });
    let of_verbs = command
        .get_subcommands()
        .flat_map(|verb| secret_flags(verb, &[words, &[verb.get_name()]].concat()));
    own.chain(of_verbs).collect()
}

/// A shell drops `$UNSET` in `--flag $UNSET --next=value`.
#[tokio::test]
async fn the_next_flag_never_becomes_a_secret() {
    let flags = secret_flags(&CommandLine::command(), &[]);
    assert!(flags.len() > 100, "{flags:?}");
    // A command that takes the flag for its value is still refused, and so starts or calls nothing.
    let refused = async |words: &[&str], flag: &str, next: &str| {
        let done = verb(&[words, &[flag, next, "--no-such-flag"]].concat(), &[]).await;
        let is_named = [
            format!("a value is required for '{flag} "),
            format!("unexpected argument '{}'", next.split('=').next().unwrap()),
        ];
        let is_refused = done.code == 2 && is_named.iter().any(|text| done.err.contains(text));
        assert!(is_refused, "{words:?} {flag} {next}: {done:?}");
    };
    for (words, flag) in &flags {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        refused(
            &words,
            flag,
            "--ca-file=/etc/ssl/my-production-chat-app.pem",
        )
        .await;
    }
    let (secret, audience) = (
        "--client-token-hmac-secret-key",
        "--client-token-audience=my-production-chat-app",
    );
    for role in ["gateway", "serve", "dev"] {
        for next in [
            audience,
            "--client_token_audiance=my-production-chat-app",
            "--client-token-audience",
            "-h",
        ] {
            for words in [
                &[role][..],
                &["config", "check", role],
                &["config", "print", role],
            ] {
                refused(words, secret, next).await;
            }
        }
    }
    let (code, said) = checked(&["gateway", secret, audience], &GATEWAY).await;
    assert!(
        code == 2 && said.contains(&format!("a value is required for '{secret} ")),
        "{said}"
    );
    let random = "--7fK2pQ0123456789abcdef0123456789abcdef==";
    assert_eq!(checked(&["gateway", secret, random], &GATEWAY).await.0, 0);
    for value in [audience, "--my-secret-that-begins-with-two-dashes"] {
        let (code, said) = checked(&["gateway", &format!("{secret}={value}")], &GATEWAY).await;
        assert_eq!(code, 0, "as one word it is meant: {said}");
    }
}

/// Exit code and output of `config check` for a gateway with this file.
async fn checked_file(text: &str) -> (i32, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    let config = ("SWITCHBOARD_CONFIG", file.path().to_str().unwrap());
    checked(&["gateway"], &[&GATEWAY[..], &[config]].concat()).await
}

#[tokio::test]
async fn values_may_have_capitals_and_the_blanks_of_a_web_page() {
    for (table, key, value) in [
        ("", "log_format", "JSON"),
        ("[gateway]", "policy", "Newest-Wins"),
        ("[gateway]", "per", "Device\u{200b}"),
        ("[gateway]", "replica", "LRU:100"),
        ("[gateway]", "lease", "30\u{a0}S"),
        ("[gateway]", "resume_bytes_max", "1\u{202f}mib"),
    ] {
        let flag = format!("--{}={value}", key.replace('_', "-"));
        let variable = format!("SWITCHBOARD_{}", key.to_uppercase());
        let file = format!("{table}\u{200b}\n\u{3000}{key}\u{a0}=\u{a0}\"{value}\"\u{a0}# it's");

        for (code, said) in [
            checked(&["gateway", &flag], &GATEWAY).await,
            checked(
                &["gateway"],
                &[&GATEWAY[..], &[(&*variable, value)]].concat(),
            )
            .await,
            checked_file(&file).await,
            checked(&["serve", "--data-dir=absent", &flag], &[]).await,
        ] {
            assert_eq!(code, 0, "{key}: {said}");
        }
    }
}

#[tokio::test]
async fn a_slip_in_the_file_gets_its_remedy() {
    for (text, remedy) in [
        (
            "[gateway]\nlease = “3s”",
            "line 2 has a curly quotation mark",
        ),
        ("[gateway]\nLEASE = '3s'", "lower case"),
        ("[gateway]\nlog_format = 'json'", "above the first table"),
        ("lease = '3s'", "[gateway]"),
        ("api = 'a:1'", "it belongs in [client]"),
    ] {
        let (code, said) = checked_file(text).await;
        assert!(code == 2 && said.contains(remedy), "{text}: {said}");
    }
}
