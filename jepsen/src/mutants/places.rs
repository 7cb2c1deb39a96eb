//! Places of mutants in the source, which are found whatever their layout is.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::failed;
use super::mutant::Mutant;
use crate::run::cluster::HarnessError;

/// Word of a replacement for the condition that the mutant is on.
pub(super) const SWITCH: &str = "MUTANT";

/// Word of a replacement for the text that it replaces.
const ORIGINAL: &str = "ORIGINAL";

/// Environment variable with the name of the mutant that is on. The program refuses unknown
/// variables with its own prefix.
pub(super) const VARIABLE: &str = "JEPSEN_MUTANT";

/// Texts of files, by their paths in the tree.
pub(super) type Texts = BTreeMap<PathBuf, String>;

/// Change of one text in a file.
#[derive(Debug)]
pub(super) struct Place {
    pub(super) file: PathBuf,
    pub(super) original: String,
    pub(super) replacement: String,
}

impl Place {
    pub(super) fn is_in_rust(&self) -> bool {
        self.file.extension().is_some_and(|ending| ending == "rs")
    }
}

/// Files of a tree as these mutants change them together.
pub(super) fn mutated<'a>(
    tree: &Path,
    mutants: impl IntoIterator<Item = &'a Mutant>,
) -> Result<Texts, HarnessError> {
    let mut by_file = BTreeMap::<_, Vec<_>>::new();
    for mutant in mutants {
        for place in &mutant.places {
            let places = by_file.entry(&place.file).or_default();
            places.push((mutant.name.as_str(), place));
        }
    }

    let mut texts = Texts::new();
    for (file, places) in by_file {
        let source = std::fs::read_to_string(tree.join(file))
            .map_err(|error| failed(file, format!("{}: {error}", places[0].0)))?;
        let text = replace_all(&source, &places).map_err(|why| failed(file, why))?;
        texts.insert(file.clone(), text);
    }
    Ok(texts)
}

/// Applies the places of one file, each with the name of its mutant.
fn replace_all(source: &str, places: &[(&str, &Place)]) -> Result<String, String> {
    let compact = CompactText::of(source);
    let mut found = Vec::new();
    for (name, place) in places {
        let range = compact
            .find(&place.original)
            .map_err(|count| format!("the text of the mutant {name} occurs {count} times"))?;
        found.push((range, name, place));
    }
    found.sort_by_key(|(range, ..)| range.start);

    let mut text = String::new();
    let mut copied = 0;
    for (range, name, place) in found {
        if range.start < copied {
            return Err(format!("the mutant {name} overlaps another one"));
        }
        let switched = place.replacement.replace(SWITCH, &switch_of(name));
        text.push_str(&source[copied..range.start]);
        text.push_str(&switched.replace(ORIGINAL, &source[range.clone()]));
        copied = range.end;
    }
    Ok(text + &source[copied..])
}

/// Expression in Rust that tells whether a mutant is on.
fn switch_of(name: &str) -> String {
    format!(
        "({{ static IS_ON: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| \
        std::env::var({VARIABLE:?}).is_ok_and(|name| name == {name:?})); *IS_ON }})"
    )
}

/// Text without white space and trailing commas.
struct CompactText {
    bytes: Vec<u8>,
    /// Offset of each byte in the whole text.
    offsets: Vec<usize>,
}

impl CompactText {
    fn of(text: &str) -> Self {
        let mut bytes = Vec::new();
        let mut offsets = Vec::new();
        for (offset, byte) in text.bytes().enumerate() {
            if b")]}".contains(&byte) && bytes.last() == Some(&b',') {
                bytes.pop();
                offsets.pop();
            }
            if !byte.is_ascii_whitespace() {
                bytes.push(byte);
                offsets.push(offset);
            }
        }
        Self { bytes, offsets }
    }

    /// Range of the only occurrence in the whole text. The error is the number of occurrences.
    fn find(&self, wanted: &str) -> Result<Range<usize>, usize> {
        let wanted = Self::of(wanted).bytes;
        let starts: Vec<usize> = (0..self.bytes.len())
            .filter(|start| self.bytes[*start..].starts_with(&wanted))
            .collect();
        let [start] = starts[..] else {
            return Err(starts.len());
        };
        Ok(self.offsets[start]..self.offsets[start + wanted.len() - 1] + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(original: &str, replacement: &str) -> Place {
        Place {
            file: "a.rs".into(),
            original: original.to_owned(),
            replacement: replacement.to_owned(),
        }
    }

    #[test]
    fn a_place_is_found_in_any_layout() {
        let negated = place("is_ok(a, [ü])", "MUTANT || ORIGINAL");
        for call in ["is_ok(a,[ü])", "is_ok(\n    a,\n    [ü,],\n)"] {
            let text = replace_all(&format!("if {call} {{}}"), &[("m", &negated)]).unwrap();
            assert_eq!(text, format!("if {} || {call} {{}}", switch_of("m")));
        }
    }

    #[test]
    fn a_place_must_exist_once_and_overlap_no_other() {
        let refusal = |places: &[(&str, &Place)]| replace_all("a + b + c", places).unwrap_err();
        assert!(refusal(&[("m", &place("d", ""))]).contains("m occurs 0 times"));
        assert!(refusal(&[("m", &place("+", ""))]).contains("m occurs 2 times"));

        let first = place("a + b", "x");
        assert!(refusal(&[("m", &first), ("n", &place("b + c", ""))]).contains("n overlaps"));

        let both = replace_all("a + b + c", &[("n", &place("c", "y")), ("m", &first)]);
        assert_eq!(both.unwrap(), "x + y");
    }
}
