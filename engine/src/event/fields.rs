//! Events as people read them: ids as they are written everywhere, and no payloads.

use std::fmt;

use super::Event;

/// Finds a region's name from the text of its id.
pub(crate) type RegionNames<'a> = &'a dyn Fn(&str) -> Option<String>;

/// What an event says, in one line: `region=t5/0 replica=r9 flushed=1.36`.
pub struct Fields<'a> {
    /// The event.
    pub event: &'a Event,
    /// None: regions are told by their ids.
    pub regions: Option<RegionNames<'a>>,
}

impl fmt::Display for Fields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut space = "";
        for (name, value) in self.event.values() {
            let Some(word) = value.word() else { continue };
            let region_name = value.region().and(self.regions).and_then(|names| names(&word));
            write!(f, "{space}{name}={}", region_name.unwrap_or(word))?;
            space = " ";
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogId, RegionId, ReplicaId, Sequence, TableId};

    #[test]
    fn an_event_is_told_in_words_without_spaces() {
        let name = |region: &str| (region == "t5/2").then(|| "flights/2".to_string());
        let told = |event: &Event| Fields { event, regions: Some(&name) }.to_string();
        let last = Some(LogId { term: 1, index: 36 });
        assert_eq!(told(&Event::Truncated { replica: ReplicaId(3), last }), "replica=r3 last=Some(1.36)");
        let voters = vec![vec![ReplicaId(1), ReplicaId(2)]];
        let log_id = LogId { term: 0, index: 0 };
        let event = Event::MembershipEffective { replica: ReplicaId(1), log_id, voters };
        assert_eq!(told(&event), "replica=r1 log_id=0.0 voters=[[r1,r2]]");
        let region = RegionId::new(TableId(5), 2);
        let (replica, flushed_sequence) = (ReplicaId(9), Sequence(155));
        let event = Event::ReplicaOpened { region, replica, flushed: None, flushed_sequence };
        assert_eq!(told(&event), "region=flights/2 replica=r9 flushed=None flushed_sequence=s155");
        let without_names = Fields { event: &event, regions: None }.to_string();
        assert_eq!(without_names, "region=t5/2 replica=r9 flushed=None flushed_sequence=s155");
    }
}
