//! Short run of the fuzz targets without a fuzzer, as part of the crates' tests: over the committed
//! seeds, and over random changes of them. It finds obvious bugs on every run of the tests;
//! `jepsen/fuzz/run` looks for the others.
//!
//! `SWITCHBOARD_SEED=n` makes other changes; `UPDATE_SEEDS=1` writes the seeds anew.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

/// Number of changed inputs, shared by all targets.
const CHANGED: u64 = 10_000;

/// Maximum length of an input.
const BYTES_MAX: usize = 4096;

type Target = (&'static str, fn(&[u8]));

/// Runs every target on its seeds, and on random changes of them.
pub fn run(targets: &[Target], seeds_of: impl Fn(&str) -> Vec<Vec<u8>>) {
    let seed = std::env::var("SWITCHBOARD_SEED").map_or(1, |seed| seed.parse().unwrap());
    for (name, target) in targets {
        let fuzzed = std::fs::read_to_string(package().join(format!("targets/{name}.rs")))
            .unwrap_or_default();
        assert!(
            fuzzed.contains(&format!("::{name}(data)")),
            "jepsen/fuzz/targets/{name}.rs does not call {name}"
        );
        let seeds = seeds_of(name);
        check_seeds(name, &seeds);
        for input in &seeds {
            try_one(name, *target, input);
        }
        let mut chance = SplitMix64(seed);
        for _ in 0..CHANGED / targets.len() as u64 {
            try_one(name, *target, &changed(&seeds, &mut chance));
        }
    }
}

/// Compares the committed seeds of a target with `seeds`, or writes them anew.
fn check_seeds(target: &str, seeds: &[Vec<u8>]) {
    let folder = folder(target);
    if std::env::var_os("UPDATE_SEEDS").is_some() {
        drop(std::fs::remove_dir_all(&folder));
        std::fs::create_dir_all(&folder).unwrap();
        for (nth, seed) in seeds.iter().enumerate() {
            std::fs::write(folder.join(format!("{nth:03}")), seed).unwrap();
        }
    }
    let bytes: usize = seeds.iter().map(Vec::len).sum();
    assert!(
        bytes < 16 * 1024,
        "the seeds of {target} have {bytes} bytes; all targets together stay small"
    );
    assert!(
        committed(target) == seeds,
        "the committed seeds of {target} are outdated; UPDATE_SEEDS=1 writes them anew"
    );
}

fn package() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../jepsen/fuzz")
}

fn folder(target: &str) -> PathBuf {
    package().join("seeds").join(target)
}

fn committed(target: &str) -> Vec<Vec<u8>> {
    let mut files: Vec<_> = std::fs::read_dir(folder(target))
        .into_iter()
        .flatten()
        .map(|file| file.unwrap().path())
        .collect();
    files.sort();
    files
        .iter()
        .map(|file| std::fs::read(file).unwrap())
        .collect()
}

fn try_one(name: &str, target: fn(&[u8]), input: &[u8]) {
    if catch_unwind(AssertUnwindSafe(|| target(input))).is_err() {
        let hex: String = input.iter().map(|byte| format!("{byte:02x}")).collect();
        panic!("{name} fails with the bytes {hex}");
    }
}

/// Returns a seed with one to four random changes.
fn changed(seeds: &[Vec<u8>], chance: &mut SplitMix64) -> Vec<u8> {
    let mut input = seeds[chance.below(seeds.len())].clone();
    for _ in 0..=chance.below(4) {
        let at = chance.below(input.len() + 1);
        match chance.below(7) {
            0 => input.truncate(at),
            1 => input.insert(at, chance.next() as u8),
            2 => input
                .splice(at..at, (0..chance.below(16)).map(|_| 0))
                .for_each(drop),
            3 => {
                // A part of another seed, or of this one.
                let other = &seeds[chance.below(seeds.len())];
                let part = other
                    .iter()
                    .skip(chance.below(other.len() + 1))
                    .take(chance.below(64))
                    .copied();
                input.splice(at..at, part).for_each(drop);
            }
            4 => drop(input.drain(at..(at + chance.below(8)).min(input.len()))),
            5 => input[at..]
                .iter_mut()
                .take(1)
                .for_each(|byte| *byte ^= 1 << chance.below(8)),
            _ => {
                let value = [0, 1, 0x7f, 0x80, 0xff, b'"', b'{', b'-'][chance.below(8)];
                input[at..]
                    .iter_mut()
                    .take(1)
                    .for_each(|byte| *byte = value);
            }
        }
    }
    input.truncate(BYTES_MAX);
    input
}

/// Random numbers (SplitMix64).
struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound as u64) as usize
    }
}
