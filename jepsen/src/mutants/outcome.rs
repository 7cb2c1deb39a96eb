//! Outcome of a run, from its exit code and its output.

/// Words with which the test runners of other languages mark a failed test.
const FAILURE_MARKS: [&str; 4] = ["not ok", "✖", "FAIL", "ERROR"];

/// Result of a run, with a mutant or without.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    Failed,
    /// The run proves nothing, for this reason.
    Unclear(String),
}

impl Outcome {
    pub(super) fn unclear(why: &str) -> Self {
        Self::Unclear(why.to_owned())
    }

    /// Judges a test in Rust. `failing` is a test in another language that has to fail within it.
    pub(super) fn of_test(has_passed: bool, output: &str, failing: Option<&str>) -> Self {
        let count = output
            .lines()
            .find_map(|line| line.strip_prefix("running ")?.split(' ').next());
        if count.is_none_or(|count| count == "0") {
            return Self::unclear("the filter selects no test");
        }

        if has_passed {
            let has_run = !output.contains("test result: ok. 0 ") && !output.contains("SKIPPED");
            return if has_run {
                Self::Passed
            } else {
                Self::unclear("the test is left out")
            };
        }

        let is_marked = |line: &&str| FAILURE_MARKS.iter().any(|mark| line.contains(mark));
        let mut failures = output.lines().filter(is_marked);
        if failing.is_none_or(|name| failures.any(|line| line.contains(name))) {
            Self::Failed
        } else {
            Self::unclear("the test fails for another reason")
        }
    }

    /// Judges a run of `jepsen`.
    pub(super) fn of_jepsen(exit_code: Option<i32>) -> Self {
        match exit_code {
            Some(0) => Self::Passed,
            Some(1) => Self::Failed,
            Some(2) => Self::unclear("the verdict is unknown"),
            _ => Self::unclear("the harness failed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_test_catches_a_mutant_or_lets_it_survive() {
        let passed = "running 1 test\ntest result: ok. 1 passed;";
        let failed = "running 1 test\nok 1 - first\nnot ok 2 - second\n";
        assert_eq!(Outcome::of_test(true, passed, None), Outcome::Passed);
        assert_eq!(Outcome::of_test(false, failed, None), Outcome::Failed);
        assert_eq!(
            Outcome::of_test(false, failed, Some("second")),
            Outcome::Failed
        );

        for outcome in [
            Outcome::of_test(false, failed, Some("first")),
            Outcome::of_test(false, "", None),
            Outcome::of_test(true, "running 0 tests\ntest result: ok. 0 passed;", None),
            Outcome::of_test(true, "running 1 test\ntest result: ok. 0 passed;", None),
            Outcome::of_test(true, &format!("SKIPPED a test\n{passed}"), None),
            Outcome::of_jepsen(Some(2)),
            Outcome::of_jepsen(None),
        ] {
            assert!(matches!(outcome, Outcome::Unclear(_)), "{outcome:?}");
        }
    }
}
