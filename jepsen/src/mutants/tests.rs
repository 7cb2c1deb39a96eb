//! Checks of all mutants that need no build.

use super::*;

#[test]
fn every_mutant_finds_its_places() {
    let mutants = mutant::read_all(root()).unwrap();
    assert!(mutants.len() >= 74, "{}", mutants.len());

    let (switched, others): (Vec<_>, Vec<_>) = mutants.iter().partition(|it| it.is_switched());
    places::mutated(root(), switched).unwrap();
    for mutant in others {
        places::mutated(root(), [mutant]).unwrap();
    }
}

#[test]
fn every_test_that_a_mutant_names_is_in_the_gate() {
    let targets = targets::targets(root()).unwrap();
    let mut sources = BTreeMap::new();
    for mutant in &mutant::read_all(root()).unwrap() {
        for run in &mutant.caught_by {
            let Run::Test { target, name } = run else {
                continue;
            };
            let context = format!("the mutant {} names `{run}`", mutant.name);
            let folder = &targets.get(target).expect(&context).sources;
            let source = sources.entry(folder).or_insert_with(|| rust_below(folder));

            let function = name.rsplit("::").next().unwrap();
            assert!(has_plain_test(source, function), "{context}");
        }
    }
}

#[test]
fn a_test_with_a_condition_is_not_in_the_gate() {
    let source = "#[test]\nfn plain() {}\n\n\
        #[tokio::test]\n#[ignore = \"long\"]\nasync fn ignored() {}\n\n\
        #[cfg(feature = \"kafka\")]\n#[test]\nfn optional() {}\n";
    assert!(has_plain_test(source, "plain"));
    for name in ["ignored", "optional", "missing"] {
        assert!(!has_plain_test(source, name), "{name}");
    }
}

/// Text of all files in Rust below a folder.
fn rust_below(folder: &Path) -> String {
    let files = tree::files(folder).unwrap().into_iter();
    files
        .filter(|file| file.extension().is_some_and(|ending| ending == "rs"))
        .map(|file| std::fs::read_to_string(folder.join(file)).unwrap() + "\n")
        .collect()
}

/// Whether a source has a function with this name, and without `ignore` or `cfg` in its attributes.
fn has_plain_test(source: &str, name: &str) -> bool {
    source.match_indices(&format!("fn {name}(")).any(|(at, _)| {
        let attributes = source[..at].rsplit("\n\n").next().unwrap();
        !attributes.contains("#[ignore") && !attributes.contains("#[cfg")
    })
}
