//! Random values of any type that serde can read, with numbers at the borders of their encodings.
//! A new field or variant of a wire type is covered without a change here.

use std::collections::BTreeSet;

use serde::de::value::Error;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer,
    MapAccess, SeqAccess, VariantAccess, Visitor,
};

/// Names of an enum and of one of its variants.
type Variant = (&'static str, &'static str);

/// Source of random values.
pub(crate) struct RandomValues {
    rng: fastrand::Rng,
    /// Variants of all enums that were met.
    known: BTreeSet<Variant>,
    /// Variants in the values that were returned.
    returned: BTreeSet<Variant>,
    /// Variants in the value that is being made.
    chosen: Vec<Variant>,
}

impl RandomValues {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            rng: fastrand::Rng::with_seed(seed),
            known: BTreeSet::new(),
            returned: BTreeSet::new(),
            chosen: vec![],
        }
    }

    /// Makes a value. Types that check their contents take several attempts.
    pub(crate) fn value<T: DeserializeOwned>(&mut self) -> T {
        for _ in 0..1000 {
            self.chosen.clear();
            if let Ok(value) = T::deserialize(&mut *self) {
                self.returned.extend(&self.chosen);
                return value;
            }
        }
        panic!("no random input is a {}", std::any::type_name::<T>());
    }

    /// Variants that no value had so far.
    pub(crate) fn missing_variants(&self) -> Vec<&Variant> {
        self.known.difference(&self.returned).collect()
    }

    /// Whether each variant was in a value. Every returned variant is a known one.
    pub(crate) fn had_all_variants(&self) -> bool {
        self.returned.len() == self.known.len()
    }

    /// Number of at most `bits` bits: next to a power of two, or any below one.
    fn number(&mut self, bits: u32) -> u64 {
        let power = 1_u128 << self.rng.u32(0..=bits);
        let number = if self.rng.bool() {
            power - 1 + self.rng.u128(0..3)
        } else {
            self.rng.u128(0..power)
        };
        u64::try_from(number.min((1 << bits) - 1)).unwrap()
    }

    /// Text whose length takes one or two bytes.
    fn text(&mut self) -> String {
        let length = [0, 1, 5, 127, 128, 300][self.rng.usize(0..6)];
        "1".repeat(length)
    }
}

macro_rules! numbers {
    ($($method:ident $visit:ident $number:ty;)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.number(<$number>::BITS) as $number)
        }
    )+};
}

impl<'de> Deserializer<'de> for &mut RandomValues {
    type Error = Error;

    numbers! {
        deserialize_u8 visit_u8 u8;
        deserialize_u16 visit_u16 u16;
        deserialize_u32 visit_u32 u32;
        deserialize_u64 visit_u64 u64;
        deserialize_i64 visit_i64 i64;
    }

    serde::forward_to_deserialize_any! { i8 i16 i32 f32 f64 char unit unit_struct identifier ignored_any }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("no wire type has this shape"))
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.rng.bool())
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.text())
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.text())
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_byte_buf(self.text().into_bytes())
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_byte_buf(self.text().into_bytes())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.rng.bool() {
            visitor.visit_some(self)
        } else {
            visitor.visit_none()
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let length = self.rng.usize(0..4);
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let left = self.rng.usize(0..4);
        visitor.visit_map(Elements { values: self, left })
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements {
            values: self,
            left: length,
        })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let is_used = |variant: &&&str| !variant.starts_with("Reserved");
        let used = Vec::from_iter(
            variants
                .iter()
                .filter(is_used)
                .map(|variant| (name, *variant)),
        );
        let Some(variant) = self.rng.choice(&used) else {
            return Err(Error::custom("a reserved position has no value"));
        };

        self.chosen.push(*variant);
        self.known.extend(used);
        visitor.visit_enum(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Elements of a list, a map, a tuple or a struct.
struct Elements<'a> {
    values: &'a mut RandomValues,
    left: usize,
}

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        seed.deserialize(&mut *self.values).map(Some)
    }
}

impl<'de> MapAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_key_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(&mut *self.values)
    }
}

impl<'de> EnumAccess<'de> for &mut RandomValues {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self), Error> {
        let (_, variant) = *self.chosen.last().unwrap();
        Ok((
            seed.deserialize(IntoDeserializer::<Error>::into_deserializer(variant))?,
            self,
        ))
    }
}

impl<'de> VariantAccess<'de> for &mut RandomValues {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(fields.len(), visitor)
    }
}
