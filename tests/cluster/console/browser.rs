//! Chromium under remote control, with the packages that it needs.

use std::process::Stdio;

use serde_json::{Value, json};
use switchboard_test_kit::OwnedChild;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout, Command};

use crate::harness::packages::{Packages, chromium};
use crate::harness::{eventually, in_time, patience};

/// Copy of `src/web/console/` with its packages.
static CONSOLE: Packages = Packages::of("src/web/console");

/// Browser with one open page.
pub struct Browser {
    _child: OwnedChild,
    commands: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Browser {
    /// Starts the browser. `None` if it or its packages can't be installed here.
    pub async fn start() -> Option<Self> {
        let (folder, path) = (CONSOLE.folder().await?, chromium()?);
        // The browser gives up first, and its error shows the page.
        let limit = (patience() * 3 / 4).as_millis().to_string();
        let mut command = Command::new("node");
        command
            .arg("tests/browser.js")
            .arg(path)
            .arg(limit)
            .current_dir(folder);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = OwnedChild::spawn(&mut command).unwrap();
        let (commands, answers) = (
            child.stdin.take().unwrap(),
            BufReader::new(child.stdout.take().unwrap()).lines(),
        );
        Some(Self {
            _child: child,
            commands,
            answers,
        })
    }

    /// Runs a command of `src/web/console/tests/browser.js`, and returns its value.
    pub async fn run(&mut self, command: Value) -> Value {
        self.commands
            .write_all(format!("{command}\n").as_bytes())
            .await
            .unwrap();
        let line = in_time(
            &format!("the browser has done {command}"),
            self.answers.next_line(),
        )
        .await
        .unwrap();
        let mut answer: Value = serde_json::from_str(&line.expect("the browser runs")).unwrap();
        assert!(
            answer.get("error").is_none(),
            "{command}: {}",
            answer["error"].as_str().unwrap()
        );
        answer["value"].take()
    }

    /// Opens the console of a process in a new session. A page may follow the address: `/#/users`.
    pub async fn open(&mut self, api: &str, colours: &str, width: u32) {
        self.run(json!(["open", url(api), colours, width])).await;
    }

    pub async fn go(&mut self, page: &str) {
        self.run(json!(["go", page])).await;
    }

    /// Waits until the page shows all these texts.
    pub async fn sees(&mut self, texts: &[&str]) {
        for text in texts {
            self.run(json!(["sees", text])).await;
        }
    }

    /// Waits until the first screen has this headline, and no longer one.
    pub async fn sees_verdict(&mut self, verdict: &str) {
        self.sees(&[verdict]).await;
        eventually(&format!("the verdict is {verdict:?}"), async || {
            self.run(json!(["texts", ".verdict"])).await[0]
                .as_str()?
                .ends_with(verdict)
                .then_some(())
        })
        .await;
    }

    /// Height of the first element that a selector finds, in pixels.
    pub async fn height(&mut self, selector: &str) -> f64 {
        self.run(json!(["height", selector]))
            .await
            .as_f64()
            .unwrap()
    }

    /// `x`, `y`, `width` and `height` of the last element that a selector finds, in pixels.
    pub async fn last_box(&mut self, selector: &str) -> Value {
        self.run(json!(["lastBox", selector])).await
    }

    /// Clicks the button with this name.
    pub async fn press(&mut self, button: &str) {
        self.run(json!(["click", "button", button])).await;
    }

    pub async fn fill(&mut self, label: &str, text: &str) {
        self.run(json!(["fill", label, text])).await;
    }

    /// Expects that no script failed and that the policy of the page allowed everything.
    pub async fn expect_no_problems(&mut self) {
        assert_eq!(self.run(json!(["problems"])).await, json!([]));
    }
}

fn url(api: &str) -> String {
    if api.contains("://") {
        api.to_owned()
    } else {
        format!("http://{api}")
    }
}
