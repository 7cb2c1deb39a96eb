//! Packages of the libraries, installed in clean folders, and the programs that call them.

use std::path::PathBuf;
use std::process::Stdio;

use serde_json::{Value, json};
use switchboard_test_kit::OwnedChild;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout, Command};

use crate::harness::packages::Packages;
use crate::harness::{in_time, patience};

pub static NODE: Library = Library {
    sources: Packages::of("clients/node"),
    packed: Packages::of("packed/node"),
};

pub static PYTHON: Library = Library {
    sources: Packages::of("clients/python"),
    packed: Packages::of("packed/python"),
};

/// Library in one language.
pub struct Library {
    pub sources: Packages,
    packed: Packages,
}

impl Library {
    /// Folder with the installed package and its driver.
    pub async fn folder(&self) -> Option<PathBuf> {
        self.packed.folder().await
    }
}

/// Program that makes calls to a library, one after the other.
pub struct Driver {
    /// `node`, `blocking` or `asyncio`.
    pub name: &'static str,
    calls: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
    _process: OwnedChild,
}

impl Driver {
    /// Starts drivers for Node, for Python with asyncio, and for blocking Python.
    pub async fn all() -> Option<[Self; 3]> {
        let node = NODE.folder().await?.join("driver.js");
        let python = PYTHON.folder().await?;
        let in_python = |name| {
            Self::start(
                name,
                Command::new(python.join(".venv/bin/python")).arg(python.join("driver.py")),
            )
        };
        Some([
            Self::start("node", Command::new("node").arg(node)),
            in_python("asyncio"),
            in_python("blocking"),
        ])
    }

    fn start(name: &'static str, command: &mut Command) -> Self {
        command
            .arg(name)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = OwnedChild::spawn(command).unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap()).lines();
        Self {
            name,
            calls: process.stdin.take().unwrap(),
            answers,
            _process: process,
        }
    }

    /// Creates the service, with time limits that suit a busy machine.
    pub async fn use_apis(&mut self, apis: &[String]) {
        self.call_with("service.new", json!([]), settings(apis))
            .await;
    }

    /// Makes a call that must succeed, and returns its result.
    pub async fn call(&mut self, call: &str, args: Value) -> Value {
        self.call_with(call, args, json!({})).await
    }

    /// Makes a call like [`Self::call`], with options.
    pub async fn call_with(&mut self, call: &str, args: Value, options: Value) -> Value {
        let result = self.try_call(call, args, options).await;
        result.unwrap_or_else(|error| panic!("{}: {call}: {error}", self.name))
    }

    /// Starts a call that runs beside later ones, and returns its number.
    pub async fn begin(&mut self, call: &str, args: Value, options: Value) -> Value {
        self.call_with("background.start", json!([call, args]), options)
            .await
    }

    /// Waits for the result of a call that has [begun](Self::begin).
    pub async fn result(&mut self, number: &Value) -> Value {
        self.call("background.result", json!([number])).await
    }

    /// Cancels a call that has [begun](Self::begin). Blocking Python has no way to do so.
    pub async fn cancel(&mut self, number: &Value) {
        assert_eq!(
            self.call("background.cancel", json!([number])).await,
            "cancelled"
        );
    }

    /// Makes a call that must fail, and returns the code of its error.
    pub async fn refusal(&mut self, call: &str, args: Value, options: Value) -> Value {
        match self.try_call(call, args, options).await {
            Ok(value) => panic!("{}: {call} returns {value}", self.name),
            Err(error) => error["code"].clone(),
        }
    }

    pub async fn try_call(
        &mut self,
        call: &str,
        args: Value,
        options: Value,
    ) -> Result<Value, Value> {
        let line = json!({ "call": call, "args": args, "options": options });
        self.calls
            .write_all(format!("{line}\n").as_bytes())
            .await
            .unwrap();
        let answer = in_time(&format!("{}: {call}", self.name), self.answers.next_line())
            .await
            .unwrap();
        let answer: Value = serde_json::from_str(&answer.expect("the driver runs")).unwrap();
        answer
            .get("error")
            .map_or_else(|| Ok(answer["value"].clone()), |error| Err(error.clone()))
    }
}

/// Settings of a service, with time limits that suit a busy machine.
pub fn settings(apis: &[String]) -> Value {
    json!({ "apis": apis, "deadline_ms": patience().as_millis(), "attempt_ms": patience().as_millis() / 2 })
}

/// Argument that the driver passes as bytes.
pub fn bytes(bytes: &[u8]) -> Value {
    json!({ "$bytes": bytes })
}
