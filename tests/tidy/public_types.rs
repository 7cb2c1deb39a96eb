//! Public types of the Rust SDK, which must be able to gain fields and variants.

use std::collections::BTreeSet;

use crate::report;
use crate::source::{Source, read, sources};

/// Parts of the SDK that it shares only with the program and with tests.
const HIDDEN: [&str; 2] = ["src/client/apis", "src/client/registry/state/"];

/// Homes of the wire types that the SDK can name.
const WIRE: [&str; 4] = [
    "src/wire/http/",
    "src/wire/raw_value.rs",
    "src/wire/receipt.rs",
    "src/wire/session_stream/",
];

/// Definition of a `pub` struct or enum.
struct Definition<'a> {
    path: &'a str,
    name: &'a str,
    attributes: &'a str,
    is_enum: bool,
    /// Fields or variants, one on each line.
    members: Vec<&'a str>,
}

impl<'a> Definition<'a> {
    /// Members that a user of the type sees.
    fn public_members(&self) -> impl Iterator<Item = &'a str> {
        let members = self.members.iter().copied();
        members.filter(|member| self.is_enum || member.starts_with("pub "))
    }

    /// Words in the types of these members.
    fn named_types(&self) -> impl Iterator<Item = &'a str> {
        self.public_members()
            .filter_map(|member| member.split_once([':', '(']))
            .flat_map(|(_, types)| words(types))
    }

    fn can_grow(&self) -> bool {
        let has_private_field = self.public_members().count() < self.members.len();
        has_private_field || self.attributes.contains("#[non_exhaustive]")
    }
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}

/// Text from each `start` to the next of the `ends`.
fn spans<'a>(code: &'a str, start: &'a str, ends: &'a [char]) -> impl Iterator<Item = &'a str> {
    let rests = code.split(start).skip(1);
    rests.filter_map(move |rest| rest.split(ends).next())
}

fn definitions(source: &Source) -> Vec<Definition<'_>> {
    let mut found = Vec::new();
    for (keyword, is_enum) in [("\npub struct ", false), ("\npub enum ", true)] {
        for (at, _) in source.code.match_indices(keyword) {
            let before = &source.code[..at];
            let rest = &source.code[at + keyword.len()..];
            let (head, body) = rest.split_once('\n').unwrap_or((rest, ""));

            let members = match head.split_once('(') {
                Some((_, field)) => vec![field],
                None => members_of(body),
            };
            found.push(Definition {
                path: &source.path,
                name: words(head).next().expect("a type has a name"),
                attributes: before.rsplit(['}', ';']).next().unwrap_or_default(),
                is_enum,
                members,
            });
        }
    }
    found
}

/// Lines with a field or a variant, up to the end of a type. Arguments of attributes are neither.
fn members_of(body: &str) -> Vec<&str> {
    let is_member = |line: &&str| line.contains(':') || line.starts_with(char::is_uppercase);
    let lines = body.lines().take_while(|line| *line != "}").map(str::trim);
    lines
        .filter(|line| !line.starts_with('#'))
        .filter(is_member)
        .collect()
}

/// Wire types in the exports, signatures and public members of a file of the SDK.
fn exposed_by(source: &Source) -> Vec<&str> {
    let code = &source.code;
    let exported = spans(code, "pub use switchboard_wire::", &[';'])
        .flat_map(|list| list.split(','))
        .flat_map(|item| words(item).take_while(|word| *word != "as"));

    let imported: BTreeSet<_> = spans(code, "\nuse switchboard_wire::", &[';'])
        .flat_map(words)
        .collect();
    let signatures = ["pub fn ", "pub async fn "]
        .into_iter()
        .flat_map(|start| spans(code, start, &['{']))
        .flat_map(words);
    let own = definitions(source);
    let members = own.iter().flat_map(Definition::named_types);
    let used = signatures
        .chain(members)
        .filter(|word| imported.contains(word));

    exported.chain(used).collect()
}

#[test]
fn the_types_of_the_sdk_can_grow() {
    let is_in =
        |source: &Source, homes: &[&str]| homes.iter().any(|home| source.path.starts_with(home));
    let sdk: Vec<_> = sources()
        .iter()
        .filter(|source| source.path.starts_with("src/client/") && !is_in(source, &HIDDEN))
        .collect();
    let wire = sources().iter().filter(|source| is_in(source, &WIRE));
    let mut unreached: Vec<_> = wire.flat_map(definitions).collect();

    let shared = read("src/client/apis.rs");
    let shared: BTreeSet<_> = spans(&shared, "pub use ", &[';']).flat_map(words).collect();
    let own = sdk.iter().flat_map(|source| definitions(source));
    let mut public: Vec<_> = own.filter(|own| !shared.contains(own.name)).collect();

    let mut names: Vec<_> = sdk.iter().flat_map(|source| exposed_by(source)).collect();
    while let Some(name) = names.pop() {
        for reached in unreached.extract_if(.., |definition| definition.name == name) {
            names.extend(reached.named_types());
            public.push(reached);
        }
    }

    for name in ["Client", "PushAnswer", "ErrorDetail", "Policy"] {
        let is_found = public.iter().any(|definition| definition.name == name);
        assert!(is_found, "{name} is not found as a public type");
    }
    let findings: Vec<_> = public
        .iter()
        .filter(|definition| !definition.can_grow())
        .map(|Definition { path, name, .. }| {
            format!("{path}: {name} is public in the SDK, and needs #[non_exhaustive]")
        })
        .collect();
    report(&findings);
}
