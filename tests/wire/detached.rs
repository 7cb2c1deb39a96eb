//! The Bloom filter of users.

use switchboard_wire::detached::UserFilter;

#[test]
fn a_filter_contains_its_users_and_few_others() {
    let hashes: Vec<u64> = (0..20_000)
        .map(|n| UserFilter::hash(&format!("user-{n}")))
        .collect();
    let (own, others) = hashes.split_at(10_000);
    let filter = UserFilter::of(own);
    assert!(own.iter().all(|hash| filter.may_contain(*hash)));
    assert!(
        others
            .iter()
            .filter(|hash| filter.may_contain(**hash))
            .count()
            < 20
    );
    assert!(!UserFilter::of(&[]).may_contain(own[0]));
}
