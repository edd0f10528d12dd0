//! Makes room in a table that all tenants share.

use std::collections::BinaryHeap;

/// Cuts the largest part again and again, until `cut` returns false. So a tenant loses something only while no other
/// one has more. It reads all parts first, so a caller should free more than it needs right now.
pub(crate) fn cut_largest_first<'a, Part: 'a, Size: Ord>(
    parts: impl IntoIterator<Item = &'a mut Part>,
    size: impl Fn(&Part) -> Size,
    mut cut: impl FnMut(&mut Part) -> bool,
) {
    let mut parts: Vec<_> = parts.into_iter().collect();
    let mut by_size: BinaryHeap<(Size, usize)> = parts.iter().map(|part| size(part)).zip(0..).collect();
    while let Some((_, largest)) = by_size.pop()
        && cut(parts[largest])
    {
        by_size.push((size(parts[largest]), largest));
    }
}
