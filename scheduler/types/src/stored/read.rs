//! Deserializes MessagePack into types that may be older or newer than the data.
//!
//! `rmp-serde` refuses a struct with more fields than it knows, so it cannot read what a later release wrote.
//!
//! This code is compiled again for each stored type, together with each method of the type's visitor that could be
//! called. To limit code size, a type is offered only the form in which it is stored, and all other work is left to
//! [`ByteCursor`].

use super::cursor::{ByteCursor, Unreadable, ValueHeader};
use serde::de::{self, DeserializeSeed, Visitor};
use serde::forward_to_deserialize_any;

const NIL: u8 = 0xc0;
const MAP_OF_ONE: u8 = 0x81;

/// A serde deserializer for the storage format. If `NAMED` is `true`, it also accepts a struct stored as a map keyed by
/// field name.
pub(super) struct ValueReader<'de, const NAMED: bool> {
    cursor: ByteCursor<'de>,
}

impl<'de, const NAMED: bool> ValueReader<'de, NAMED> {
    pub(super) fn new(bytes: &'de [u8]) -> Self {
        ValueReader { cursor: ByteCursor::new(bytes) }
    }

    pub(super) fn rest(&self) -> &'de [u8] {
        self.cursor.rest()
    }

    fn visit_array<V: Visitor<'de>>(&mut self, left: u32, visitor: V) -> Result<V::Value, Unreadable> {
        let begin = self.cursor.position();
        self.cursor.enter()?;
        let mut items = RemainingItems { reader: self, left };
        match visitor.visit_seq(&mut items) {
            Ok(value) => {
                items.finish()?;
                Ok(value)
            }
            Err(error) => Err(error.with_position(begin)),
        }
    }

    fn visit_map<V: Visitor<'de>>(&mut self, left: u32, visitor: V) -> Result<V::Value, Unreadable> {
        let begin = self.cursor.position();
        self.cursor.enter()?;
        let result = visitor.visit_map(RemainingItems { reader: self, left });
        self.cursor.leave();
        with_position(result, begin)
    }
}

fn with_position<T>(result: Result<T, Unreadable>, at: usize) -> Result<T, Unreadable> {
    match result {
        Err(error) => Err(error.with_position(at)),
        read => read,
    }
}

impl<'de, const NAMED: bool> de::Deserializer<'de> for &mut ValueReader<'de, NAMED> {
    type Error = Unreadable;

    fn is_human_readable(&self) -> bool {
        false
    }

    // This handles only a few types, such as numbers and strings, but inlining would copy it into thousands of fields.
    #[inline(never)]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Unreadable> {
        let begin = self.cursor.position();
        let result = match self.cursor.read_header()? {
            ValueHeader::Nil => visitor.visit_unit(),
            ValueHeader::Bool(value) => visitor.visit_bool(value),
            ValueHeader::Unsigned(value) => visitor.visit_u64(value),
            ValueHeader::Signed(value) => visitor.visit_i64(value),
            ValueHeader::Float(value) => visitor.visit_f64(value),
            ValueHeader::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            ValueHeader::Text(text) => visitor.visit_borrowed_str(text),
            ValueHeader::Array(length) => self.visit_array(length, visitor),
            ValueHeader::Map(length) => self.visit_map(length, visitor),
        };
        with_position(result, begin)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Unreadable> {
        if self.cursor.take_marker(NIL) { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Unreadable> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Unreadable> {
        let length = self.cursor.read_array_len(&visitor)?;
        self.visit_array(length, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _length: usize, visitor: V) -> Result<V::Value, Unreadable> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, Unreadable> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Unreadable> {
        let length = self.cursor.map(&visitor)?;
        self.visit_map(length, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Unreadable> {
        if NAMED && self.cursor.is_at_map() {
            self.deserialize_map(visitor)
        } else {
            self.deserialize_seq(visitor)
        }
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Unreadable> {
        let begin = self.cursor.position();
        let name = self.cursor.name(&visitor)?;
        with_position(visitor.visit_borrowed_str(name), begin)
    }

    /// Deserializes an enum. A variant without fields is stored as its name, and any other variant as a map from its
    /// name to its fields.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Unreadable> {
        let begin = self.cursor.position();
        let has_fields = self.cursor.take_marker(MAP_OF_ONE);
        self.cursor.enter()?;
        let result = visitor.visit_enum(Variant { reader: self, has_fields });
        self.cursor.leave();
        result.map_err(|error| error.with_position(begin).in_enum(name))
    }

    forward_to_deserialize_any! {
        bool u8 u16 u32 u64 i8 i16 i32 i64 f32 f64 char str string bytes byte_buf unit unit_struct ignored_any
    }
}

/// The remaining items of an array or a map.
struct RemainingItems<'a, 'de, const NAMED: bool> {
    reader: &'a mut ValueReader<'de, NAMED>,
    left: u32,
}

impl<const NAMED: bool> RemainingItems<'_, '_, NAMED> {
    /// Leaves an array, and skips the fields that a later release has added to it.
    fn finish(self) -> Result<(), Unreadable> {
        self.reader.cursor.leave();
        if self.left == 0 { Ok(()) } else { self.reader.cursor.skip(self.left) }
    }
}

impl<'de, const NAMED: bool> de::SeqAccess<'de> for RemainingItems<'_, 'de, NAMED> {
    type Error = Unreadable;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Unreadable> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left as usize)
    }
}

impl<'de, const NAMED: bool> de::MapAccess<'de> for RemainingItems<'_, 'de, NAMED> {
    type Error = Unreadable;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Unreadable> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Unreadable> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left as usize)
    }
}

struct Variant<'a, 'de, const NAMED: bool> {
    reader: &'a mut ValueReader<'de, NAMED>,
    has_fields: bool,
}

impl<'de, const NAMED: bool> de::EnumAccess<'de> for Variant<'_, 'de, NAMED> {
    type Error = Unreadable;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Unreadable> {
        let variant = seed.deserialize(&mut *self.reader)?;
        Ok((variant, self))
    }
}

impl<'de, const NAMED: bool> de::VariantAccess<'de> for Variant<'_, 'de, NAMED> {
    type Error = Unreadable;

    fn unit_variant(self) -> Result<(), Unreadable> {
        // Skip fields that a later release added.
        if self.has_fields { self.reader.cursor.skip(1) } else { Ok(()) }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Unreadable> {
        if self.has_fields {
            return seed.deserialize(self.reader);
        }
        Err(self.reader.cursor.error("a variant lacks its value"))
    }

    fn tuple_variant<V: Visitor<'de>>(self, _length: usize, visitor: V) -> Result<V::Value, Unreadable> {
        // If the variant had no fields when it was stored, all fields get their defaults.
        let length = if self.has_fields { self.reader.cursor.read_array_len(&visitor)? } else { 0 };
        self.reader.visit_array(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Unreadable> {
        if NAMED && self.has_fields && self.reader.cursor.is_at_map() {
            return de::Deserializer::deserialize_map(self.reader, visitor);
        }
        self.tuple_variant(fields.len(), visitor)
    }
}
