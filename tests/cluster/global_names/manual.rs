//! Table of global names in the manual: `coverage.tsv` names a test for each of its rows.

use std::path::Path;

#[test]
fn every_row_of_the_table_of_global_names_has_a_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let manual = std::fs::read_to_string(root.join("docs/migrate/erlang.md")).unwrap();
    let files = [
        "global_names.rs",
        "global_names/failures.rs",
        "global_names/groups.rs",
    ];
    let tests = files
        .map(|file| std::fs::read_to_string(root.join("tests/cluster").join(file)).unwrap())
        .concat();
    let mapping = manual.split_once("\n## Counterparts").unwrap().1;
    let rows = mapping.lines().filter(|line| line.starts_with("| `"));
    let listed: Vec<&str> = rows
        .map(|row| row[2..].split_once(" | ").unwrap().0)
        .collect();

    // Each line has the first cell of a row, a tab, and the name of a test.
    let coverage = include_str!("coverage.tsv")
        .lines()
        .map(|line| line.split_once('\t').unwrap());
    let (covered, names): (Vec<&str>, Vec<&str>) = coverage.unzip();
    assert_eq!(listed, covered);
    for name in names {
        assert!(tests.contains(&format!("async fn {name}()")), "{name}");
    }
}
