//! Odd texts of users in every output format of the command line.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::command_line::piped;
use crate::harness::packages::python;
use crate::harness::{Cluster, PROGRAM, Socket, in_time};

/// Valid names of users, devices and topics, each with its form in a table.
const NAMES: [(&str, &str); 16] = [
    ("two words", "two words"),
    ("a/b?c#d&e=f+g", "a/b?c#d&e=f+g"),
    ("%2F%zz", "%2F%zz"),
    ("..", ".."),
    ("--help", "--help"),
    ("a,b;c", "a,b;c"),
    (r#""quoted" 'too' \n"#, r#""quoted" 'too' \n"#),
    ("no", "no"),
    ("1e3", "1e3"),
    ("- a: {b} #c", "- a: {b} #c"),
    ("$(id) `id` *", "$(id) `id` *"),
    ("x:push", "x:push"),
    ("Grüße 名前 👩\u{200d}💻", "Grüße 名前 👩\u{200d}💻"),
    ("evil\u{202e}gpj.exe", r"evil\u{202e}gpj.exe"),
    ("one\u{2028}two", r"one\u{2028}two"),
    ("\u{2067}isolate", r"\u{2067}isolate"),
];

/// Text that only metadata may have.
const CONTROLS: &str = "a\r\n\u{1b}[2J\u{9b}0m\tb";

const FORMATS: [&str; 4] = ["table", "wide", "json", "yaml"];

/// Prints a JSON list with the texts in the fields of each document of a YAML stream.
const WITH_PYYAML: &str = "import json, sys, yaml
def texts(value):
    items = value.values() if isinstance(value, dict) else value if isinstance(value, list) else None
    return [value] * isinstance(value, str) if items is None else [text for item in items for text in texts(item)]
print(json.dumps([texts(document) for document in yaml.safe_load_all(sys.stdin)]))";

/// Outputs that only a reader of YAML can check, each with the texts that it must have.
#[derive(Default)]
struct Documents(Vec<(String, Vec<&'static str>)>);

fn has_text(value: &Value, text: &str) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| has_text(item, text)),
        Value::Object(fields) => fields.values().any(|field| has_text(field, text)),
        other => other == text,
    }
}

#[track_caller]
fn check_for_people(output: &str) {
    let is_hidden =
        |c: char| (c.is_control() && c != '\n') || "\u{202e}\u{2028}\u{2067}".contains(c);
    assert!(!output.contains(is_hidden), "{output:?}");
}

impl Documents {
    /// Checks that an output shows these texts.
    fn check(&mut self, format: &str, output: &str, texts: &[(&'static str, &str)]) {
        match format {
            "json" => {
                let value = serde_json::from_str(output).unwrap();
                for (text, _) in texts.iter() {
                    assert!(has_text(&value, text), "{text:?} in {output}");
                }
            }
            "yaml" => self.0.push((
                output.to_owned(),
                texts.iter().map(|(text, _)| *text).collect(),
            )),
            _ => {
                check_for_people(output);
                for (_, shown) in texts.iter() {
                    assert!(output.contains(shown), "{shown:?} in {output}")
                }
            }
        }
    }

    /// Runs a command in a format, and checks its output. `operand` may look like a flag.
    async fn run(
        &mut self,
        cluster: &Cluster,
        format: &str,
        (words, operand): (&[&str], &[&str]),
        texts: &[(&'static str, &str)],
    ) {
        let api = cluster.node(1).api();
        let done = cluster
            .verb(&[words, &["--api", &api, "-o", format, "--"], operand].concat())
            .await;
        assert_eq!(done.code, 0, "{words:?} {operand:?}: {done:?}");
        check_for_people(&done.err);
        self.check(format, &done.out, texts);
    }

    async fn read_all(self) {
        let Some(mut python) = python().await else {
            return;
        };
        let stream: String = self
            .0
            .iter()
            .map(|(yaml, _)| format!("---\n{yaml}\n"))
            .collect();
        let values: Vec<Value> =
            serde_json::from_str(&piped(python.args(["-c", WITH_PYYAML]), &stream).await).unwrap();
        assert_eq!(values.len(), self.0.len());
        for (value, (yaml, texts)) in values.iter().zip(&self.0) {
            for text in texts.iter() {
                assert!(has_text(value, text), "{text:?} in {yaml}");
            }
        }
    }
}

/// Output of `watch` for the first connection of each name.
async fn watched(cluster: &Cluster, format: &str, from: &str) -> Vec<String> {
    let mut watch = Command::new(PROGRAM);
    watch.args([
        "watch",
        "--types",
        "user.online",
        "--from",
        from,
        "-o",
        format,
        "--api",
        &cluster.node(1).api(),
    ]);
    watch.env("SWITCHBOARD_KEY", cluster.http.key().unwrap());
    let mut watch = watch
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let (mut lines, mut shown) = (
        BufReader::new(watch.stdout.take().unwrap()).lines(),
        Vec::new(),
    );
    while shown.len() < NAMES.len() {
        let line = in_time("a line", lines.next_line()).await.unwrap().unwrap();
        if if format == "yaml" {
            line.starts_with("user: ")
        } else {
            line.contains("user.online")
        } {
            shown.push(line);
        }
    }
    shown
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn odd_texts_stay_texts_in_every_output_format() {
    let cluster = Cluster::start_secured(1, 1).await;
    let (start, mut sockets) = (
        cluster.user(&cluster.node(1).api(), "nobody").await["revision"].to_string(),
        Vec::new(),
    );
    for (name, _) in NAMES {
        let mut socket = Socket::open(cluster.gateway("gw-1"), "/ws").await;
        socket.frame("hello").await;
        let meta = json!({ "note": CONTROLS });
        socket.send(json!({ "type": "connect", "user": name, "device": name, "topics": [name], "meta": meta })).await;
        socket.welcome().await;
        sockets.push(socket);
    }
    let mut documents = Documents::default();
    for format in FORMATS {
        documents
            .run(&cluster, format, (&["connections"], &[]), &NAMES)
            .await;
        documents
            .run(&cluster, format, (&["topics"], &[]), &NAMES)
            .await;
        for (line, name) in watched(&cluster, format, &start).await.iter().zip(NAMES) {
            documents.check(format, line, &[name]);
        }
    }
    // Each name gets one format for the commands that name it.
    for ((name, format), socket) in NAMES
        .into_iter()
        .zip(FORMATS.into_iter().cycle())
        .zip(&mut sockets)
    {
        let (text, reason) = ([name.0], format!("--reason={}", name.0));
        documents
            .run(&cluster, format, (&["whereis"], &text), &[name])
            .await;
        documents
            .run(&cluster, format, (&["history"], &text), &[])
            .await;
        for flag in ["user", "device"] {
            documents
                .run(
                    &cluster,
                    format,
                    (&["connections", &format!("--{flag}={}", name.0)], &[]),
                    &[name],
                )
                .await;
        }
        for target in ["user", "topic"] {
            documents
                .run(
                    &cluster,
                    format,
                    (&["push", target, "--data", "7"], &text),
                    &[],
                )
                .await;
            assert_eq!(socket.expect_push().await, 7, "{name:?}");
        }
        documents
            .run(&cluster, format, (&["logout"], &text), &[name])
            .await;
        documents
            .run(
                &cluster,
                format,
                (&["bans", "add", &reason], &text),
                &[name],
            )
            .await;
        let offline = cluster
            .verb(&["whereis", "--api", &cluster.node(1).api(), "--", name.0])
            .await;
        assert_eq!(offline.code, 3, "{offline:?}");
        documents.check("table", &offline.err, &[name]);
        documents
            .run(
                &cluster,
                "json",
                (&["keys", "create", "--role", "read"], &text),
                &[name],
            )
            .await;
    }
    for format in FORMATS {
        documents
            .run(&cluster, format, (&["bans"], &[]), &NAMES)
            .await;
        documents
            .run(&cluster, format, (&["audit"], &[]), &NAMES)
            .await;
        documents
            .run(&cluster, format, (&["keys"], &[]), &NAMES)
            .await;
    }
    documents.read_all().await;
}

/// JavaScript leaves half of a surrogate pair when it cuts a text in an emoji.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_that_not_every_reader_of_json_takes_spoils_no_output() {
    let cluster = Cluster::start(1, 1).await;
    let deep = format!(r#"{{"a":{}{}}}"#, "[".repeat(300), "]".repeat(300));
    let metas = [
        ("ann", r#"{"name":"Ann \ud83d","\ude00":1}"#),
        ("bob", r#"{"n":1e999}"#),
        ("carl", &deep),
    ];
    let (mut sockets, mut documents) = (Vec::new(), Documents::default());
    for (user, meta) in metas {
        let mut socket = Socket::open(cluster.gateway("gw-1"), "/ws").await;
        socket.frame("hello").await;
        socket
            .send_message(format!(r#"{{"type":"connect","user":"{user}","meta":{meta}}}"#).into())
            .await;
        socket.welcome().await;
        sockets.push(socket);
    }
    let users = metas.map(|(user, _)| (user, user));
    for format in ["table", "wide", "yaml"] {
        documents
            .run(&cluster, format, (&["connections"], &[]), &users)
            .await;
        for user in users {
            documents
                .run(&cluster, format, (&["whereis"], &[user.0]), &[user])
                .await;
            documents
                .run(&cluster, format, (&["history"], &[user.0]), &[])
                .await;
        }
    }
    documents
        .run(
            &cluster,
            "yaml",
            (&["connections", "--user", "ann"], &[]),
            &[("Ann \u{fffd}", "")],
        )
        .await;
    documents.read_all().await;
}
