//! The order of an exploration: one item of each class first, then a second one of each, and so on. Pure.

use std::collections::BTreeMap;

use crate::draw::Draws;

/// How many items of each class were taken. Several queues can share it.
pub(crate) type Taken = BTreeMap<String, u64>;

/// Items by class.
#[derive(Debug)]
pub(crate) struct Queue<T> {
    classes: BTreeMap<String, Vec<T>>,
}

impl<T> Default for Queue<T> {
    fn default() -> Queue<T> {
        Queue { classes: BTreeMap::new() }
    }
}

impl<T> Extend<(String, T)> for Queue<T> {
    fn extend<I: IntoIterator<Item = (String, T)>>(&mut self, items: I) {
        items.into_iter().for_each(|(class, item)| self.classes.entry(class).or_default().push(item));
    }
}

impl<T> Queue<T> {
    /// Removes a drawn item of the class that was taken least.
    pub(crate) fn pop(&mut self, taken: &mut Taken, draws: &Draws) -> Option<T> {
        let rank = |class: &&String| (taken.get(*class).copied().unwrap_or(0), draws.u64(class));
        let class = self.classes.keys().min_by_key(rank)?.clone();
        let count = taken.entry(class.clone()).or_default();
        *count += 1;
        let items = self.classes.get_mut(&class)?;
        let item = items.swap_remove(draws.range(format_args!("{class}/{count}"), 0..items.len() as u64) as usize);
        if items.is_empty() {
            self.classes.remove(&class);
        }
        Some(item)
    }

    /// The items that are left.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.classes.values().flatten()
    }

    /// Whether no item is left.
    pub(crate) fn is_empty(&self) -> bool {
        self.classes.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_class_has_a_turn_before_any_has_a_second_one_and_no_item_is_lost() {
        let class = |item: u64| item.min(2).to_string();
        let mut queue = Queue::default();
        queue.extend((0..50).map(|item| (class(item), item)));
        let (mut taken, draws) = (Taken::from([(class(1), 1)]), Draws::new(1));
        let mut order: Vec<u64> = std::iter::from_fn(|| queue.pop(&mut taken, &draws)).collect();
        assert!(order[..2].contains(&0) && order[2..4].contains(&1), "{order:?}");
        order.sort_unstable();
        assert_eq!(order, (0..50).collect::<Vec<_>>());
    }
}
