//! Small languages inside texts: ports, mounts and command lines. An error is a clause that quotes none of the text.

pub(crate) mod port;
pub(crate) mod volume;
pub(crate) mod words;
