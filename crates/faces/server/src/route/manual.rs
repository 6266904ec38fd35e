//! The documentation that each API route carries. A test generates the OpenAPI description and the list of routes from
//! this documentation.
//!
//! The daemon never reads the documentation. The code that describes the JSON schemas of requests and responses is
//! compiled only for tests.
#![cfg_attr(not(test), expect(dead_code))]

use serde::de::DeserializeOwned;

#[derive(Default)]
pub(crate) struct Manual {
    pub(crate) summary: &'static str,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) request: Option<Content>,
    pub(crate) response: Option<Content>,
    /// Status of a success, unless it is 200.
    pub(crate) status: Option<u16>,
}

pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    /// `query` or `header`.
    pub(crate) place: &'static str,
    pub(crate) meaning: &'static str,
}

/// The body of a request or response.
pub(crate) struct Content {
    pub(crate) media_type: &'static str,
    /// Type of the JSON document, or of each message of a stream.
    #[cfg(test)]
    pub(crate) schema: Option<crate::json_schema::Describe>,
}

impl Content {
    #[cfg_attr(not(test), expect(clippy::extra_unused_type_parameters))]
    fn of<T: DeserializeOwned>(media_type: &'static str) -> Self {
        Self {
            media_type,
            #[cfg(test)]
            schema: Some(crate::json_schema::describe::<T>),
        }
    }

    fn opaque(media_type: &'static str) -> Self {
        Self {
            media_type,
            #[cfg(test)]
            schema: None,
        }
    }
}

/// Begins a route's documentation with one sentence.
pub(crate) fn doc(summary: &'static str) -> Manual {
    Manual { summary, ..Manual::default() }
}

impl Manual {
    pub(crate) fn query(mut self, name: &'static str, meaning: &'static str) -> Self {
        self.parameters.push(Parameter { name, place: "query", meaning });
        self
    }

    pub(crate) fn header(mut self, name: &'static str, meaning: &'static str) -> Self {
        self.parameters.push(Parameter { name, place: "header", meaning });
        self
    }

    pub(crate) fn takes<T: DeserializeOwned>(self) -> Self {
        Self { request: Some(Content::of::<T>("application/json")), ..self }
    }

    pub(crate) fn takes_bytes(self) -> Self {
        Self { request: Some(Content::opaque("application/octet-stream")), ..self }
    }

    pub(crate) fn returns<T: DeserializeOwned>(self) -> Self {
        self.streams::<T>("application/json")
    }

    /// The response is a sequence of messages, each a `T` in JSON.
    pub(crate) fn streams<T: DeserializeOwned>(self, media_type: &'static str) -> Self {
        Self { response: Some(Content::of::<T>(media_type)), ..self }
    }

    pub(crate) fn returns_bytes(self, media_type: &'static str) -> Self {
        Self { response: Some(Content::opaque(media_type)), ..self }
    }

    pub(crate) fn status(self, status: u16) -> Self {
        Self { status: Some(status), ..self }
    }
}
