//! How large the writes, batches and files of a run became. Pure.
//!
//! Line coverage hardly tells a run that crosses a threshold from one that does not. These features make the corpus
//! keep such a run, although it costs more.

use std::collections::BTreeMap;

use engine::event::Event;

/// Nearly every run has amounts below 2 to this power.
const LEAST_POWER: u32 = 5;

/// The largest amount so far, by event and unit.
#[derive(Default)]
pub(crate) struct Magnitudes(BTreeMap<(&'static str, &'static str), u64>);

impl Magnitudes {
    pub(crate) fn on_event(&mut self, event: &Event) {
        let name = event.name();
        match event {
            Event::WriteProposed { rows, bytes, .. } => {
                self.add(name, "rows", *rows);
                self.add(name, "KiB", bytes >> 10);
            }
            Event::ViewWritten { rows, .. } => self.add(name, "KiB", rows.len() as u64 >> 10),
            Event::FlushFinished { rows, .. }
            | Event::CompactionFinished { rows, .. }
            | Event::PageRead { rows, .. }
            | Event::BatchAbsorbed { rows, .. }
            | Event::IndexBackfilled { rows, .. }
            | Event::DeliveryStored { rows, .. } => self.add(name, "rows", *rows),
            _ => {}
        }
    }

    /// A feature for each power of two that an amount has exceeded.
    pub(crate) fn features(&self) -> impl Iterator<Item = String> {
        self.0.iter().flat_map(|((event, unit), most)| {
            let exceeded = (LEAST_POWER..u64::BITS).map(|power| 1_u64 << power).take_while(move |size| size < most);
            exceeded.map(move |size| format!("magnitude:{event} over {size} {unit}"))
        })
    }

    fn add(&mut self, event: &'static str, unit: &'static str, amount: u64) {
        let most = self.0.entry((event, unit)).or_default();
        *most = amount.max(*most);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_amount_counts_for_each_power_below_it() {
        let mut magnitudes = Magnitudes::default();
        magnitudes.add("A", "rows", 128);
        magnitudes.add("A", "rows", 3);
        assert_eq!(Vec::from_iter(magnitudes.features()), ["magnitude:A over 32 rows", "magnitude:A over 64 rows"]);
    }
}
