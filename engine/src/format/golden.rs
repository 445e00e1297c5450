//! Golden bytes: each struct and each enum variant that a stored type contains, compared with
//! `testscripts/formats/NAME`.
//!
//! The samples come from the types' own `Deserialize`, so a nested or private type cannot be forgotten. [`Sampler`]
//! answers each request with a fixed value of the requested type, and records the postcard bytes of its answers. Each
//! sample is then encoded and decoded by postcard, which shows that the recorded bytes are those that the engine writes
//! and reads.
//!
//! A line holds a type's name, its field names and its bytes. A nested enum has its first variant there, so an appended
//! variant adds one line and changes no other.

use std::any::type_name;
use std::collections::BTreeSet;
use std::path::Path;

use serde::Serialize;
use serde::de::value::Error;
use serde::de::{self, DeserializeOwned, DeserializeSeed, IntoDeserializer, Visitor};

/// The enums that have replaced a boolean. The sample of that was `true`, so their first two variants change places.
const FORMER_BOOLEANS: [&str; 1] = ["IndexMode"];

/// The lines of some stored types.
#[derive(Default)]
pub(crate) struct Golden(BTreeSet<String>);

impl Golden {
    /// Adds `T` and every type in it.
    pub(crate) fn of<T: Serialize + DeserializeOwned>(mut self) -> Golden {
        let mut sampler = Sampler { pending: vec![Vec::new()], ..Sampler::default() };
        while let Some(choices) = sampler.pending.pop() {
            (sampler.choices, sampler.enums, sampler.bytes) = (choices, 0, Vec::new());
            match T::deserialize(&mut sampler) {
                Ok(sample) => {
                    assert_eq!(postcard::to_vec(&sample).unwrap(), sampler.bytes, "a {}", type_name::<T>());
                    super::decode::<T>(&sampler.bytes, type_name::<T>()).unwrap();
                }
                // The type validates what it reads. The line shows in the file that this sample was not encoded.
                Err(err) => drop(sampler.lines.insert(format!("refused: {err}"))),
            }
        }
        self.0.append(&mut sampler.lines);
        self
    }

    /// Adds a line for bytes that are encoded without serde.
    pub(crate) fn bytes(mut self, name: &str, bytes: &[u8]) -> Golden {
        self.0.insert(line(name, bytes));
        self
    }

    /// Panics unless the file `name` has exactly these lines. Nothing rewrites the file: a changed line is a broken
    /// promise.
    #[expect(clippy::disallowed_methods, reason = "a test reads its expectation")]
    pub(crate) fn check(self, name: &str) {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testscripts/formats").join(name);
        let text = std::fs::read_to_string(&path).unwrap_or_else(|err| panic!("{}: {err}", path.display()));
        let stored: BTreeSet<String> = text.lines().map(str::to_string).collect();
        let gone = stored.difference(&self.0).map(|line| format!("- {line}\n"));
        let new = self.0.difference(&stored).map(|line| format!("+ {line}\n"));
        let differences: String = gone.chain(new).collect();
        assert!(
            differences.is_empty(),
            "stored types differ from {}:\n{differences}A line with - means that stored data no longer opens. \
             A line with + alone is a new format: see docs/formats.md.",
            path.display()
        );
    }
}

fn line(name: &str, bytes: &[u8]) -> String {
    format!("{name} = {}", bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
}

/// A deserializer without input: an option is `Some`, a collection has one element, an enum has the variant that
/// `choices` names.
#[derive(Default)]
struct Sampler {
    /// The variant of each enum of this sample, in the order of reading; the first variant beyond its end.
    choices: Vec<u32>,
    /// Enums read so far in this sample.
    enums: usize,
    /// The postcard form of this sample so far.
    bytes: Vec<u8>,
    /// The choices of the samples that are still to be made.
    pending: Vec<Vec<u32>>,
    /// Enums whose variants are all in `pending`, or sampled.
    expanded: BTreeSet<&'static str>,
    lines: BTreeSet<String>,
}

impl Sampler {
    fn emit<T: Serialize>(&mut self, value: T) -> T {
        self.bytes.extend(postcard::to_vec(&value).unwrap());
        value
    }

    /// Reads a struct or a variant whose bytes begin at `start`, and records its line unless it contains a later
    /// variant.
    fn record<T>(
        &mut self,
        name: &str,
        fields: &[&str],
        start: usize,
        read: impl FnOnce(&mut Sampler) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let before = self.enums;
        let value = read(self)?;
        if self.choices.iter().take(self.enums).skip(before).all(|choice| *choice == 0) {
            let fields = if fields.is_empty() { String::new() } else { format!(" {{ {} }}", fields.join(", ")) };
            self.lines.insert(line(&format!("{name}{fields}"), &self.bytes[start..]));
        }
        Ok(value)
    }
}

/// Each type has a value of its own, so that a change of a field's type changes the bytes.
macro_rules! primitives {
    ($($deserialize:ident $visit:ident $value:expr;)*) => {$(
        fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.emit($value))
        }
    )*};
}

impl<'de> de::Deserializer<'de> for &mut Sampler {
    type Error = Error;

    primitives! {
        deserialize_bool visit_bool true;
        deserialize_u8 visit_u8 8u8;
        deserialize_u16 visit_u16 16u16;
        deserialize_u32 visit_u32 32u32;
        deserialize_u64 visit_u64 64u64;
        deserialize_u128 visit_u128 128u128;
        deserialize_i8 visit_i8 -8i8;
        deserialize_i16 visit_i16 -16i16;
        deserialize_i32 visit_i32 -32i32;
        deserialize_i64 visit_i64 -64i64;
        deserialize_i128 visit_i128 -128i128;
        deserialize_f32 visit_f32 0.32f32;
        deserialize_f64 visit_f64 0.64f64;
        deserialize_char visit_char 'c';
        deserialize_str visit_str "s";
        deserialize_string visit_str "s";
        deserialize_bytes visit_byte_buf vec![0xbbu8];
        deserialize_byte_buf visit_byte_buf vec![0xbbu8];
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.emit(1u8);
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let left = self.emit(1usize);
        visitor.visit_seq(Elements { sampler: self, left })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let left = self.emit(1usize);
        visitor.visit_map(Elements { sampler: self, left })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements { sampler: self, left })
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        self.record(name, &[], self.bytes.len(), |sampler| visitor.visit_newtype_struct(sampler))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let left = fields.len();
        self.record(name, fields, self.bytes.len(), |sampler| visitor.visit_seq(Elements { sampler, left }))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.expanded.insert(type_name::<V::Value>()) {
            let mut before = self.choices.clone();
            before.resize(self.enums, 0);
            self.pending.extend((1..variants.len() as u32).map(|variant| [&before[..], &[variant]].concat()));
        }
        let start = self.bytes.len();
        let choice = self.choices.get(self.enums).copied().unwrap_or(0);
        let index = self.emit(choice ^ u32::from(FORMER_BOOLEANS.contains(&name)));
        self.enums += 1;
        let name = format!("{name}::{}", variants[index as usize]);
        visitor.visit_enum(Variant { sampler: self, name, index, start })
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        panic!("{} has a shape that the sampler does not know", type_name::<V::Value>())
    }

    serde::forward_to_deserialize_any! { unit_struct tuple_struct identifier ignored_any }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The elements of a collection, or the fields of a struct.
struct Elements<'a> {
    sampler: &'a mut Sampler,
    left: usize,
}

impl<'de> de::SeqAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.sampler).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(&mut *self.sampler)
    }
}

/// The chosen variant of an enum. Its bytes begin at `start`, with its index.
struct Variant<'a> {
    sampler: &'a mut Sampler,
    name: String,
    index: u32,
    start: usize,
}

impl<'de> de::EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        let index: de::value::U32Deserializer<Error> = self.index.into_deserializer();
        Ok((seed.deserialize(index)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.sampler.record(&self.name, &[], self.start, |_| Ok(()))
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        self.sampler.record(&self.name, &[], self.start, |sampler| seed.deserialize(sampler))
    }

    fn tuple_variant<V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, Error> {
        self.sampler.record(&self.name, &[], self.start, |sampler| visitor.visit_seq(Elements { sampler, left }))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        let left = fields.len();
        self.sampler.record(&self.name, fields, self.start, |sampler| visitor.visit_seq(Elements { sampler, left }))
    }
}

mod tests {
    use super::*;

    /// The lines of a struct that holds an enum with these variants.
    macro_rules! lines {
        ($($variants:tt)*) => {{
            #[derive(Serialize, serde::Deserialize)]
            enum Inner { $($variants)* }
            #[derive(Serialize, serde::Deserialize)]
            struct Outer {
                inner: Option<Inner>,
            }
            Golden::default().of::<Outer>().0
        }};
    }

    #[test]
    fn every_change_of_a_nested_enum_changes_the_lines() {
        let stored = lines!(A, B, C { x: u32, y: u32 });
        let expected = ["Inner::A = 00", "Inner::B = 01", "Inner::C { x, y } = 022020", "Outer { inner } = 0100"];
        assert_eq!(Vec::from_iter(&stored), expected);
        let appended = lines!(A, B, C { x: u32, y: u32 }, D(bool));
        assert_eq!(Vec::from_iter(appended.symmetric_difference(&stored)), ["Inner::D = 0301"]);
        for changed in [
            lines!(B, A, C { x: u32, y: u32 }),
            lines!(A, B),
            lines!(A, B, C { y: u32, x: u32 }),
            lines!(A, B, C { x: u32, y: i32 }),
            lines!(A, B, C { x: u32, y: u32, z: Option<u32> }),
        ] {
            assert!(!stored.is_subset(&changed), "{changed:?}");
        }
    }
}
