//! Adds skep's bridges to a firewalld zone, because firewalld rejects packets from an interface that is in no zone.
//!
//! Other programs cannot change firewalld's nftables table (`NftablesTableOwner`), so skep sends firewalld a request
//! over D-Bus, as Docker does. skep uses the zone `docker` if a Docker Engine has left that zone behind. Otherwise skep
//! uses `trusted`, which every firewalld has. The change is not saved, so a reload of firewalld undoes it. skep notices
//! the reload, because firewalld's table changes, and repeats the request.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// firewalld answers only once it has started, or has applied its rules.
const PATIENCE: Duration = Duration::from_secs(10);
const ZONES: [&str; 2] = ["docker", "trusted"];
const NAME: &str = "org.fedoraproject.FirewallD1";
/// Size limit for a message, far above any answer expected here.
const LONGEST: usize = 1 << 20;

/// Adds each interface that is in no zone to one that lets it pass. Returns the number of added interfaces.
pub(crate) fn admit(bus: &Path, links: &[String]) -> io::Result<usize> {
    let mut bus = Bus::connect(bus)?;
    let mut admitted = 0;
    for link in links {
        let zone = bus.ask("getZoneOfInterface", &[link])?.map_err(io::Error::other)?;
        if !zone.is_empty() {
            // The zone is skep's choice, or the user's.
            continue;
        }
        let mut answer = Err(String::new());
        for zone in ZONES {
            answer = bus.ask("addInterface", &[zone, link])?;
            if !answer.as_ref().is_err_and(|error| error.contains("INVALID_ZONE")) {
                break;
            }
        }
        answer.map_err(|error| io::Error::other(format!("firewalld refuses interface {link}: {error}")))?;
        admitted += 1;
    }
    Ok(admitted)
}

/// Removes links from the zones that [`admit`] put them into.
pub(crate) fn withdraw(bus: &Path, links: &[String]) -> io::Result<()> {
    let mut bus = Bus::connect(bus)?;
    for link in links {
        let zone = bus.ask("getZoneOfInterface", &[link])?.map_err(io::Error::other)?;
        if ZONES.contains(&zone.as_str()) {
            bus.ask("removeInterface", &[&zone, link])?.map_err(io::Error::other)?;
        }
    }
    Ok(())
}

struct Bus {
    stream: BufReader<UnixStream>,
    serial: u32,
}

/// Numbers of message types, flags and header fields in the D-Bus specification.
mod dbus {
    pub(super) const CALL: u8 = 1;
    pub(super) const RETURN: u8 = 2;
    pub(super) const ERROR: u8 = 3;
    pub(super) const NO_AUTO_START: u8 = 2;
    pub(super) const PATH: u8 = 1;
    pub(super) const INTERFACE: u8 = 2;
    pub(super) const MEMBER: u8 = 3;
    pub(super) const REPLY_SERIAL: u8 = 5;
    pub(super) const DESTINATION: u8 = 6;
    pub(super) const SIGNATURE: u8 = 8;
}
const BYTE_ORDER: u8 = if cfg!(target_endian = "little") { b'l' } else { b'B' };

impl Bus {
    fn connect(path: &Path) -> io::Result<Self> {
        let stream = UnixStream::connect(path)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        let mut bus = Self { stream: BufReader::new(stream), serial: 0 };
        // D-Bus wants the digits of the user's id, each as a byte in hexadecimal.
        let user: String = nix::unistd::getuid().to_string().bytes().map(|digit| format!("{digit:x}")).collect();
        bus.stream.get_mut().write_all(format!("\0AUTH EXTERNAL {user}\r\n").as_bytes())?;
        let mut answer = String::new();
        bus.stream.read_line(&mut answer)?;
        if !answer.starts_with("OK") {
            return Err(io::Error::other(format!("D-Bus refuses this user: {}", answer.trim())));
        }
        bus.stream.get_mut().write_all(b"BEGIN\r\n")?;
        let name = "org.freedesktop.DBus";
        bus.call([name, "/org/freedesktop/DBus", name, "Hello"], &[])?.map_err(io::Error::other)?;
        Ok(bus)
    }

    /// Calls a method of firewalld's interface for zones. The inner result is its answer, or the reason for a refusal.
    fn ask(&mut self, member: &str, arguments: &[&str]) -> io::Result<Result<String, String>> {
        self.call([NAME, "/org/fedoraproject/FirewallD1", &format!("{NAME}.zone"), member], arguments)
    }

    fn call(
        &mut self,
        [destination, path, interface, member]: [&str; 4],
        arguments: &[&str],
    ) -> io::Result<Result<String, String>> {
        self.serial += 1;
        let mut body = Vec::new();
        arguments.iter().for_each(|argument| put_text(&mut body, argument));
        let mut fields = Vec::new();
        let named = [
            (dbus::PATH, b'o', path),
            (dbus::INTERFACE, b's', interface),
            (dbus::MEMBER, b's', member),
            (dbus::DESTINATION, b's', destination),
        ];
        for (field, kind, value) in named {
            pad(&mut fields, 8);
            fields.extend([field, 1, kind, 0]);
            put_text(&mut fields, value);
        }
        if !arguments.is_empty() {
            pad(&mut fields, 8);
            let signature = "s".repeat(arguments.len());
            fields.extend([dbus::SIGNATURE, 1, b'g', 0, signature.len() as u8]);
            fields.extend([signature.as_bytes(), &[0]].concat());
        }
        let mut message = vec![BYTE_ORDER, dbus::CALL, dbus::NO_AUTO_START, 1];
        message.extend((body.len() as u32).to_ne_bytes());
        message.extend(self.serial.to_ne_bytes());
        message.extend((fields.len() as u32).to_ne_bytes());
        message.extend(fields);
        pad(&mut message, 8);
        message.extend(body);
        self.stream.get_mut().write_all(&message)?;
        loop {
            let (kind, answers, text) = self.read()?;
            match kind {
                dbus::RETURN if answers == self.serial => return Ok(Ok(text)),
                dbus::ERROR if answers == self.serial => return Ok(Err(text)),
                _ => {}
            }
        }
    }

    /// Reads the next message: its type, the call that it answers, and its first argument if that is a string.
    fn read(&mut self) -> io::Result<(u8, u32, String)> {
        let mut head = [0; 16];
        self.stream.read_exact(&mut head)?;
        let length = |at: usize| number(&head, at) as usize;
        let (body, fields) = (length(4), length(12));
        if body.max(fields) > LONGEST || head[0] != BYTE_ORDER {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid message from D-Bus"));
        }
        let mut rest = vec![0; fields.next_multiple_of(8) + body];
        self.stream.read_exact(&mut rest)?;
        let (fields, body) = (&rest[..fields], &rest[fields.next_multiple_of(8)..]);
        let (mut answers, mut begins_with_text) = (0, false);
        let mut at = 0;
        while let Some([field, _, kind]) = fields.get(at..at + 3) {
            at += 4;
            let size = match kind {
                b'u' => 4,
                b'g' => fields.get(at).map_or(0, |length| usize::from(*length) + 2),
                _ => 4 + number(fields, at) as usize + 1,
            };
            match *field {
                dbus::REPLY_SERIAL => answers = number(fields, at),
                dbus::SIGNATURE => begins_with_text = fields.get(at + 1) == Some(&b's'),
                _ => {}
            }
            at = (at + size).next_multiple_of(8);
        }
        let text = body.get(4..4 + number(body, 0) as usize).filter(|_| begins_with_text).unwrap_or_default();
        Ok((head[1], answers, String::from_utf8_lossy(text).into_owned()))
    }
}

fn number(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..at + 4).and_then(|four| four.try_into().ok()).map_or(0, u32::from_ne_bytes)
}

fn pad(bytes: &mut Vec<u8>, to: usize) {
    bytes.resize(bytes.len().next_multiple_of(to), 0);
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    pad(bytes, 4);
    bytes.extend((text.len() as u32).to_ne_bytes());
    bytes.extend(text.as_bytes());
    bytes.push(0);
}
