//! Differences between two versions of a map.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// Keys whose values differ, each with its current value; `None` if it was removed. The search
/// skips the parts that both maps share, so its time depends on the number of changes.
pub(super) fn changes<'a, K: Ord, V: PartialEq>(
    former: &'a OrdMap<K, V>,
    current: &'a OrdMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>)> {
    let items = (!former.ptr_eq(current)).then(|| former.diff(current));
    items.into_iter().flatten().map(|item| match item {
        DiffItem::Add(key, value)
        | DiffItem::Update {
            new: (key, value), ..
        } => (key, Some(value)),
        DiffItem::Remove(key, _) => (key, None),
    })
}
