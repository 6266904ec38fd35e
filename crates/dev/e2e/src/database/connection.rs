//! A minimal PostgreSQL client that uses the simple query protocol, without authentication. Unlike `psql`, it gives up
//! on a silent server soon, and reports exactly which statements were committed.

use std::io::{Error, Read, Result, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const PROTOCOL_VERSION: u32 = 3 << 16;

pub(super) struct Connection(TcpStream);

impl Connection {
    pub(super) fn open(host: &str, port: u16) -> Result<Self> {
        let address = SocketAddr::new(host.parse().map_err(Error::other)?, port);
        let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        let mut connection = Self(stream);
        connection.exchange(b"", &[&PROTOCOL_VERSION.to_be_bytes()[..], b"user\0postgres\0\0"].concat())?;
        Ok(connection)
    }

    /// Runs a statement in a transaction of its own. Returns the rows, which must have one column, once it is
    /// committed.
    pub(super) fn run(&mut self, statement: &str) -> Result<Vec<String>> {
        self.exchange(b"Q", &[statement.as_bytes(), b"\0"].concat())
    }

    /// Sends a message, and reads until the server is ready for the next.
    fn exchange(&mut self, kind: &[u8], body: &[u8]) -> Result<Vec<String>> {
        // A message's length includes the four bytes of the length.
        let length = u32::try_from(body.len() + 4).map_err(Error::other)?;
        self.0.write_all(&[kind, &length.to_be_bytes(), body].concat())?;
        let mut rows = Vec::new();
        loop {
            let mut head = [0; 5];
            self.0.read_exact(&mut head)?;
            let [kind, length @ ..] = head;
            let mut body = vec![0; u32::from_be_bytes(length).saturating_sub(4) as usize];
            self.0.read_exact(&mut body)?;
            match kind {
                b'Z' => return Ok(rows),
                b'E' => return Err(Error::other(String::from_utf8_lossy(&body).replace('\0', " "))),
                // The value follows the number of columns and its own length.
                b'D' => rows.push(String::from_utf8_lossy(&body[6..]).into_owned()),
                _ => {}
            }
        }
    }
}
