//! Streaming responses: framed output, hijacked connections, lines of JSON.

pub(crate) mod array;
pub(crate) mod detach;
pub(crate) mod hijack;
pub(crate) mod lapse;
pub(crate) mod lines;
pub(crate) mod logs;
pub(crate) mod stdcopy;
pub(crate) mod upgrade;
