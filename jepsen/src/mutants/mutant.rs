//! File of a mutant: a head, and the places that it changes. `jepsen/README.md` has the format.

use std::fmt;
use std::path::Path;

use super::failed;
use super::places::{Place, SWITCH};
use crate::run::cluster::HarnessError;

const HEAD_FIELDS: [&str; 6] = [
    "Breaks",
    "Invariants",
    "Reverts",
    "Caught-by",
    "Failing",
    "Packages",
];

/// Run that must fail with a mutant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Run {
    /// Test of the gate, with the name of its Cargo target.
    Test { target: String, name: String },
    /// Arguments of a failure test or a simulation.
    Jepsen(String),
}

/// One mutant.
#[derive(Debug)]
pub(super) struct Mutant {
    /// File name without its extension.
    pub(super) name: String,
    /// Effect, in one sentence.
    pub(super) breaks: String,
    /// Broken invariants, or the commit of the reverted fix.
    pub(super) origin: String,
    pub(super) caught_by: Vec<Run>,
    /// Test in another language that must be among the failed ones. A syntax error fails the test
    /// in Rust, too.
    pub(super) failing: Option<String>,
    /// Arguments of `.ci/packages` for the tests.
    pub(super) packages: Vec<String>,
    pub(super) places: Vec<Place>,
}

/// Reads all mutants, sorted by name.
pub(super) fn read_all(root: &Path) -> Result<Vec<Mutant>, HarnessError> {
    let folder = root.join("jepsen/mutants");
    let mut mutants = Vec::new();
    for entry in std::fs::read_dir(&folder).map_err(|error| failed(&folder, error))? {
        let file = entry.map_err(|error| failed(&folder, error))?.path();
        let name = file.file_stem().unwrap_or_default().to_string_lossy();
        let text = std::fs::read_to_string(&file).map_err(|error| failed(&file, error))?;
        mutants.push(Mutant::parse(&name, &text).map_err(|why| failed(&file, why))?);
    }

    mutants.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(mutants)
}

impl Mutant {
    pub(super) fn parse(name: &str, text: &str) -> Result<Self, String> {
        let mut parts = text.split("\n--- ");
        let head = parse_head(parts.next().unwrap_or_default())?;
        let values = |wanted: &'static str| {
            let fields = head.iter().filter(move |(field, _)| *field == wanted);
            fields.map(|(_, value)| *value)
        };

        let breaks = values("Breaks").next().ok_or("it has no line Breaks:")?;
        let origin: Vec<&str> = values("Invariants").chain(values("Reverts")).collect();
        let mutant = Self {
            name: name.to_owned(),
            breaks: breaks.to_owned(),
            origin: origin.join(", "),
            caught_by: values("Caught-by")
                .map(Run::parse)
                .collect::<Result<_, _>>()?,
            failing: values("Failing").next().map(str::to_owned),
            packages: values("Packages")
                .flat_map(str::split_whitespace)
                .map(str::to_owned)
                .collect(),
            places: parts.map(parse_place).collect::<Result<_, _>>()?,
        };
        mutant.check()?;
        Ok(mutant)
    }

    /// Whether the mutant is part of the one build, where an environment variable turns it on.
    pub(super) fn is_switched(&self) -> bool {
        self.places.iter().any(Place::is_in_rust)
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.origin.is_empty() {
            return Err("it has neither Invariants: nor Reverts:");
        }
        if !self.caught_by.iter().any(Run::is_in_gate) {
            return Err("no line Caught-by: names a test of the gate");
        }
        if self.places.is_empty() {
            return Err("it changes no file");
        }

        let has_switch = |place: &Place| place.is_in_rust() && place.replacement.contains(SWITCH);
        if self.is_switched() && !self.places.iter().all(has_switch) {
            return Err("a mutant in Rust needs MUTANT at each place, and no file of another kind");
        }
        if !self.is_switched() && self.failing.is_none() {
            return Err("a mutant outside of Rust needs a line Failing:");
        }
        Ok(())
    }
}

impl Run {
    fn parse(text: &str) -> Result<Self, String> {
        match text.split_once(' ') {
            Some(("jepsen", arguments)) if arguments.contains(' ') => {
                Ok(Self::Jepsen(arguments.to_owned()))
            }
            Some((target, name)) if !name.contains(' ') => Ok(Self::Test {
                target: target.to_owned(),
                name: name.to_owned(),
            }),
            _ => Err(format!("neither TARGET TEST nor a run of jepsen: {text}")),
        }
    }

    pub(super) fn is_in_gate(&self) -> bool {
        matches!(self, Self::Test { .. })
    }
}

impl fmt::Display for Run {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Test { target, name } => write!(to, "{target} {name}"),
            Self::Jepsen(arguments) => write!(to, "jepsen {arguments}"),
        }
    }
}

/// Names and values of the fields of a head.
fn parse_head(text: &str) -> Result<Vec<(&str, &str)>, String> {
    let lines = text.lines().filter(|line| !line.is_empty());
    lines
        .map(|line| {
            line.split_once(": ")
                .filter(|(field, _)| HEAD_FIELDS.contains(field))
                .ok_or_else(|| format!("its head has an unknown line: {line}"))
        })
        .collect()
}

fn parse_place(text: &str) -> Result<Place, String> {
    let mut lines = text.lines().filter(|line| !line.is_empty());
    let file = lines.next().unwrap_or_default();

    let mut original = Vec::new();
    let mut replacement = Vec::new();
    for line in lines {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("-", code) => original.push(code),
            ("+", code) => replacement.push(code),
            _ => return Err(format!("a line begins with neither - nor +: {line}")),
        }
    }

    Ok(Place {
        file: file.into(),
        original: original.join("\n"),
        replacement: replacement.join("\n"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "Breaks: x\nInvariants: I1\nCaught-by: cluster a_test\n\n\
        --- a.rs\n- one\n- two\n+ MUTANT\n";

    #[test]
    fn an_incomplete_mutant_is_refused_with_its_fault() {
        let mutant = Mutant::parse("m", GOOD).unwrap();
        assert_eq!(mutant.places[0].original, "one\ntwo");

        for (from, to, fault) in [
            ("Breaks: x\n", "", "Breaks:"),
            ("Invariants: I1\n", "", "Reverts:"),
            ("Invariants", "Invariant", "unknown line"),
            ("cluster a_test", "jepsen simulate --seed 1", "gate"),
            ("cluster a_test", "cargo test a_test", "TARGET TEST"),
            ("+ MUTANT", "+ true", "needs MUTANT"),
            ("- two", "two", "neither - nor +"),
            ("a.rs", "a.py", "Failing:"),
        ] {
            let refusal = Mutant::parse("m", &GOOD.replace(from, to)).unwrap_err();
            assert!(refusal.contains(fault), "{refusal}");
        }
    }
}
