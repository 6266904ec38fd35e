//! Finds the oldest state format that can hold a value. It uses a serializer that writes nothing, and only looks at the
//! names of fields and enum variants.

use std::fmt;
use std::sync::LazyLock;

use serde::Serialize;
use serde::ser::{self, Serializer};

use super::{ADDITIONS, Addition, Needs};

/// Oldest formats with which hosts read `value` without loss.
pub(crate) fn needed(value: &impl Serialize) -> Needs {
    static BY_NAME: LazyLock<Vec<Addition>> = LazyLock::new(|| {
        let mut sorted = ADDITIONS.to_vec();
        sorted.sort_by_key(|(name, _)| *name);
        sorted
    });
    needed_with(&BY_NAME, value)
}

/// `additions` must be sorted by name.
pub(super) fn needed_with(additions: &[Addition], value: &impl Serialize) -> Needs {
    let mut scan = Scan { additions, needed: Needs::default() };
    // A value that cannot be serialized is refused when it is encoded.
    let _ = value.serialize(&mut scan);
    scan.needed
}

struct Scan<'a> {
    additions: &'a [Addition],
    needed: Needs,
}

/// A type, or one value of an enum.
#[derive(Clone, Copy)]
struct Owner {
    name: &'static str,
    variant: Option<&'static str>,
}

impl Owner {
    /// Whether `addition` names this owner or its field.
    fn is_meant(self, field: Option<&str>, addition: &str) -> bool {
        let rest = addition.strip_prefix(self.name);
        let rest = match self.variant {
            Some(variant) => rest.and_then(|rest| rest.strip_prefix("::")?.strip_prefix(variant)),
            None => rest,
        };
        match field {
            Some(field) => rest.and_then(|rest| rest.strip_prefix('.')) == Some(field),
            None => rest == Some(""),
        }
    }
}

impl Scan<'_> {
    fn found(&mut self, owner: Owner, field: Option<&str>) {
        // This runs for each field of each write, and most types have no addition.
        let first = self.additions.partition_point(|(addition, _)| *addition < owner.name);
        let of_type = self.additions[first..].iter().take_while(|(addition, _)| addition.starts_with(owner.name));
        for (addition, needs) in of_type {
            if owner.is_meant(field, addition) {
                self.needed = self.needed.max(*needs);
            }
        }
    }

    fn variant(&mut self, name: &'static str, variant: &'static str) -> Owner {
        let owner = Owner { name, variant: Some(variant) };
        self.found(owner, None);
        owner
    }
}

#[derive(Debug)]
struct Unwritable;

impl fmt::Display for Unwritable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("cannot be written")
    }
}

impl std::error::Error for Unwritable {}

impl ser::Error for Unwritable {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self
    }
}

type Done = Result<(), Unwritable>;

macro_rules! nothing_in {
    ($($method:ident: $type:ty,)*) => {$(
        fn $method(self, _: $type) -> Done {
            Ok(())
        }
    )*};
}

impl<'s, 'a> Serializer for &'s mut Scan<'a> {
    type Ok = ();
    type Error = Unwritable;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Fields<'s, 'a>;
    type SerializeStructVariant = Fields<'s, 'a>;

    nothing_in! {
        serialize_bool: bool,
        serialize_i8: i8,
        serialize_i16: i16,
        serialize_i32: i32,
        serialize_i64: i64,
        serialize_i128: i128,
        serialize_u8: u8,
        serialize_u16: u16,
        serialize_u32: u32,
        serialize_u64: u64,
        serialize_u128: u128,
        serialize_f32: f32,
        serialize_f64: f64,
        serialize_char: char,
        serialize_str: &str,
        serialize_bytes: &[u8],
        serialize_unit_struct: &'static str,
    }

    fn serialize_unit(self) -> Done {
        Ok(())
    }

    fn serialize_none(self) -> Done {
        Ok(())
    }

    fn serialize_some<T: ?Sized + Serialize>(self, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, name: &'static str, _: u32, variant: &'static str) -> Done {
        self.variant(name, variant);
        Ok(())
    }

    fn serialize_newtype_struct<T: ?Sized + Serialize>(self, _: &'static str, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: ?Sized + Serialize>(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Done {
        self.variant(name, variant);
        value.serialize(self)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Unwritable> {
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Unwritable> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, Unwritable> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self, Unwritable> {
        self.variant(name, variant);
        Ok(self)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Unwritable> {
        Ok(self)
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Fields<'s, 'a>, Unwritable> {
        Ok(Fields { scan: self, owner: Owner { name, variant: None } })
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Fields<'s, 'a>, Unwritable> {
        let owner = self.variant(name, variant);
        Ok(Fields { scan: self, owner })
    }

    /// The same as in MessagePack, so that types choose the same representation.
    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! elements {
    ($($kind:ident::$method:ident,)*) => {$(
        impl ser::$kind for &mut Scan<'_> {
            type Ok = ();
            type Error = Unwritable;

            fn $method<T: ?Sized + Serialize>(&mut self, value: &T) -> Done {
                value.serialize(&mut **self)
            }

            fn end(self) -> Done {
                Ok(())
            }
        }
    )*};
}

elements! {
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field,
}

impl ser::SerializeMap for &mut Scan<'_> {
    type Ok = ();
    type Error = Unwritable;

    fn serialize_key<T: ?Sized + Serialize>(&mut self, key: &T) -> Done {
        key.serialize(&mut **self)
    }

    fn serialize_value<T: ?Sized + Serialize>(&mut self, value: &T) -> Done {
        value.serialize(&mut **self)
    }

    fn end(self) -> Done {
        Ok(())
    }
}

struct Fields<'s, 'a> {
    scan: &'s mut Scan<'a>,
    owner: Owner,
}

macro_rules! fields {
    ($($kind:ident,)*) => {$(
        impl ser::$kind for Fields<'_, '_> {
            type Ok = ();
            type Error = Unwritable;

            fn serialize_field<T: ?Sized + Serialize>(&mut self, key: &'static str, value: &T) -> Done {
                self.scan.found(self.owner, Some(key));
                value.serialize(&mut *self.scan)
            }

            fn end(self) -> Done {
                Ok(())
            }
        }
    )*};
}

fields! { SerializeStruct, SerializeStructVariant, }
