//! Names for the kinds of log entries. They derive from the enums of the commands, so a new command needs no line here.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use strum::VariantNames;

use crate::protocol::region::ViewChange;
use crate::region::command::{Command, OutputCommand};
use crate::types::RegionId;
use crate::{format, meta};

/// The kind of a command in the log of a region or of meta, such as `settle`, `view attach` or `meta create table`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommandKind {
    /// The first word of its name: `View`, `Meta` or nothing.
    outer: &'static str,
    variant: &'static str,
}

const VIEW: &str = "View";
const OUTPUT: &str = "Output";
const META: &str = "Meta";

impl CommandKind {
    /// All kinds, those of regions first.
    pub fn all() -> impl Iterator<Item = CommandKind> {
        let plain = variants::<Command>("").filter(|kind| ![VIEW, OUTPUT].contains(&kind.variant));
        let nested = variants::<OutputCommand>("").chain(variants::<ViewChange>(VIEW));
        plain.chain(nested).chain(variants::<meta::Command>(META))
    }

    /// The kind of an entry of `region`. None: the entry has no command.
    pub fn of(region: RegionId, entry: &[u8]) -> Option<CommandKind> {
        if region == RegionId::META {
            return Some(CommandKind { outer: META, variant: meta::Entry::decode(entry).ok()?.command.into() });
        }
        Some(match format::decode(entry, "an entry of a region").ok()? {
            Command::Output(command) => CommandKind { outer: "", variant: command.into() },
            Command::View { change, .. } => CommandKind { outer: VIEW, variant: change.into() },
            command => CommandKind { outer: "", variant: command.into() },
        })
    }

    /// Its name, as words in lower case.
    pub fn name(self) -> String {
        let letters = self.outer.chars().chain(self.variant.chars());
        let spaced = letters.flat_map(|letter| letter.is_uppercase().then_some(' ').into_iter().chain([letter]));
        String::from_iter(spaced).trim_start().to_lowercase()
    }
}

impl FromStr for CommandKind {
    type Err = String;

    fn from_str(name: &str) -> Result<CommandKind, String> {
        CommandKind::all().find(|kind| kind.name() == name).ok_or_else(|| format!("there is no command \"{name}\""))
    }
}

impl Serialize for CommandKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.name().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for CommandKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<CommandKind, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

impl fmt::Debug for CommandKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name())
    }
}

/// The variants of the enum `T`, in order.
fn variants<T: VariantNames>(outer: &'static str) -> impl Iterator<Item = CommandKind> {
    T::VARIANTS.iter().map(move |variant| CommandKind { outer, variant })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{ProcedureId, TableId};

    #[test]
    fn an_entry_is_named_after_its_innermost_variant() {
        let name = |entry: &[u8]| CommandKind::of(RegionId::new(TableId(1), 0), entry).map(CommandKind::name);
        assert_eq!(name(&Command::Settle { limit: 1 }.encode()).unwrap(), "settle");
        assert_eq!(name(&ViewChange::Ready.by(ProcedureId::default()).encode()).unwrap(), "view ready");
        assert_eq!(name(&Command::Output(OutputCommand::Gate(Default::default())).encode()).unwrap(), "gate");
        assert_eq!(name(&[]), None);
        assert!(CommandKind::all().all(|kind| kind.name().parse() == Ok(kind)));
        assert!("output".parse::<CommandKind>().is_err());
    }
}
