//! Processes that reach a majority and must therefore be served despite failures elsewhere.
//!
//! A majority consists of running directory nodes of which every pair hears each other. A process
//! that reaches one of these nodes must be served, even if it can't reach the leader.

use std::collections::BTreeSet;

/// Broken directions of links, as pairs of receiver and sender.
pub type BlockedLinks<T> = BTreeSet<(T, T)>;

/// Whether two processes hear each other.
fn linked<T: Ord + Clone>(deaf: &BlockedLinks<T>, a: &T, b: &T) -> bool {
    deaf.is_empty()
        || !(deaf.contains(&(a.clone(), b.clone())) || deaf.contains(&(b.clone(), a.clone())))
}

/// Nodes that belong to any majority of `members` whose nodes run and hear each other.
fn majorities<T: Ord + Clone>(
    members: &[T],
    up: &BTreeSet<T>,
    deaf: &BlockedLinks<T>,
) -> BTreeSet<T> {
    let alive: Vec<&T> = members.iter().filter(|name| up.contains(name)).collect();
    let mut found = BTreeSet::new();
    for chosen in 0_u32..1 << alive.len() {
        let group: Vec<&T> = (0..alive.len())
            .filter(|nth| chosen >> nth & 1 == 1)
            .map(|nth| alive[nth])
            .collect();
        let is_whole = || {
            group
                .iter()
                .enumerate()
                .all(|(nth, a)| group[..nth].iter().all(|b| linked(deaf, a, b)))
        };
        if group.len() > members.len() / 2 && is_whole() {
            found.extend(group.into_iter().cloned());
        }
    }
    found
}

/// Processes of `up` that belong to a majority or reach one of its nodes.
pub fn served<T: Ord + Clone>(
    members: &[T],
    up: &BTreeSet<T>,
    deaf: &BlockedLinks<T>,
) -> BTreeSet<T> {
    let majority = majorities(members, up, deaf);
    let reaches =
        |name: &&T| majority.contains(name) || majority.iter().any(|node| linked(deaf, name, node));
    up.iter().filter(reaches).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apart<'a>(pairs: &[(&'a str, &'a str)]) -> BlockedLinks<&'a str> {
        pairs
            .iter()
            .flat_map(|(a, b)| [(*a, *b), (*b, *a)])
            .collect()
    }

    const MEMBERS: [&str; 3] = ["n1", "n2", "n3"];

    #[test]
    fn whoever_reaches_any_node_of_a_majority_is_served() {
        let all = BTreeSet::from(["n1", "n2", "n3", "g1", "g2"]);
        let served = |deaf: &BlockedLinks<&'static str>| served(&MEMBERS, &all, deaf);
        assert_eq!(
            served(&apart(&[("g1", "n1"), ("n1", "n2")])),
            all,
            "nobody is cut off from all"
        );
        assert_eq!(served(&BlockedLinks::from([("g1", "n1")])), all);
        let gateway = apart(&[("g1", "n1"), ("g1", "n2"), ("g1", "n3")]);
        assert_eq!(served(&gateway), BTreeSet::from(["n1", "n2", "n3", "g2"]));
        let leader = apart(&[("n1", "n2"), ("n1", "n3")]);
        assert_eq!(
            served(&leader),
            BTreeSet::from(["n2", "n3", "g1", "g2"]),
            "gateways may still reach it"
        );
    }

    #[test]
    fn without_a_majority_nobody_has_to_be_served() {
        let served =
            |up: &[&'static str], deaf| served(&MEMBERS, &up.iter().copied().collect(), &deaf);
        assert!(served(&["n1", "g1"], BlockedLinks::new()).is_empty());
        assert!(served(&["n1", "n3", "g1"], apart(&[("n1", "n3")])).is_empty());
        assert_eq!(
            served(&["n1", "n3"], BlockedLinks::new()),
            BTreeSet::from(["n1", "n3"])
        );
    }
}
