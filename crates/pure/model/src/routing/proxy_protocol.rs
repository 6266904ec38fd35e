//! Headers of the PROXY protocol (haproxy, `doc/proxy-protocol.txt`, section 2).

use std::net::{IpAddr, SocketAddr};

const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// Version 2, command PROXY.
const VERSION_AND_COMMAND: u8 = 0x21;
/// Version 2, command LOCAL: the connection is the sender's own.
const VERSION_AND_LOCAL: u8 = 0x20;
const TCP_OVER_IPV4: u8 = 0x11;
const TCP_OVER_IPV6: u8 = 0x21;

/// Returns the version 2 header for a TCP connection: the client's address, and the one that it connected to.
pub fn header(client: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let mut bytes = SIGNATURE.to_vec();
    bytes.push(VERSION_AND_COMMAND);
    match (client, destination) {
        (SocketAddr::V4(client), SocketAddr::V4(destination)) => {
            bytes.extend([TCP_OVER_IPV4, 0, 12]);
            bytes.extend(client.ip().octets());
            bytes.extend(destination.ip().octets());
        }
        (client, destination) => {
            bytes.extend([TCP_OVER_IPV6, 0, 36]);
            for address in [client, destination] {
                let ip = match address.ip() {
                    IpAddr::V4(ip) => ip.to_ipv6_mapped(),
                    IpAddr::V6(ip) => ip,
                };
                bytes.extend(ip.octets());
            }
        }
    }
    bytes.extend(client.port().to_be_bytes());
    bytes.extend(destination.port().to_be_bytes());
    bytes
}

/// Returns the version 1 header.
pub fn text_header(client: SocketAddr, destination: SocketAddr) -> String {
    let version = if client.is_ipv4() { 4 } else { 6 };
    format!("PROXY TCP{version} {} {} {} {}\r\n", client.ip(), destination.ip(), client.port(), destination.port())
}

/// With so many bytes, [`parse`] never asks for more.
pub const DECISIVE_BYTES: usize = 107;

#[derive(Debug, PartialEq, Eq)]
pub enum Parsed {
    Absent,
    Incomplete,
    /// `length` may exceed the bytes that were parsed. The addresses are the client's and its destination.
    Header {
        length: usize,
        addresses: Option<(SocketAddr, SocketAddr)>,
    },
}

/// Reads a header of either version from the start of a connection. Returns `None` if it is invalid.
pub fn parse(start: &[u8]) -> Option<Parsed> {
    let may_be = |signature: &[u8]| signature.iter().zip(start).all(|(expected, byte)| expected == byte);
    if may_be(&SIGNATURE) {
        return parse_binary(start.get(SIGNATURE.len()..).unwrap_or_default());
    }
    if !may_be(b"PROXY ") {
        return Some(Parsed::Absent);
    }
    let Some(end) = start.windows(2).position(|pair| pair == b"\r\n") else {
        return (start.len() < DECISIVE_BYTES).then_some(Parsed::Incomplete);
    };
    let address =
        |ip: &str, port: &str| Some(SocketAddr::new(ip.parse::<IpAddr>().ok()?.to_canonical(), port.parse().ok()?));
    let addresses = match str::from_utf8(&start[..end]).ok()?.split(' ').collect::<Vec<_>>()[..] {
        [_, "TCP4" | "TCP6", from, to, from_port, to_port] => Some((address(from, from_port)?, address(to, to_port)?)),
        [_, "UNKNOWN", ..] => None,
        _ => return None,
    };
    Some(Parsed::Header { length: end + 2, addresses })
}

fn parse_binary(bytes: &[u8]) -> Option<Parsed> {
    fn pair<const N: usize>(bytes: &[u8]) -> Option<(SocketAddr, SocketAddr)>
    where
        IpAddr: From<[u8; N]>,
    {
        let (ips, ports) = bytes.get(..2 * N + 4)?.split_at(2 * N);
        let address = |which: usize| {
            SocketAddr::new(
                IpAddr::from(ips.as_chunks::<N>().0[which]).to_canonical(),
                u16::from_be_bytes(ports.as_chunks().0[which]),
            )
        };
        Some((address(0), address(1)))
    }
    let Some((&[command, family, high, low], rest)) = bytes.split_first_chunk() else {
        return Some(Parsed::Incomplete);
    };
    let length = usize::from(u16::from_be_bytes([high, low]));
    let Some(rest) = rest.get(..length.min(36)) else { return Some(Parsed::Incomplete) };
    let addresses = match (command, family) {
        (VERSION_AND_COMMAND, TCP_OVER_IPV4) => Some(pair::<4>(rest)?),
        (VERSION_AND_COMMAND, TCP_OVER_IPV6) => Some(pair::<16>(rest)?),
        (VERSION_AND_COMMAND | VERSION_AND_LOCAL, _) => None,
        _ => return None,
    };
    Some(Parsed::Header { length: SIGNATURE.len() + 4 + length, addresses })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_match_the_specification() {
        let v4 = header("192.0.2.7:50000".parse().unwrap(), "198.51.100.1:443".parse().unwrap());
        assert_eq!(
            v4,
            [
                0x0d, 0x0a, 0x0d, 0x0a, 0x00, 0x0d, 0x0a, 0x51, 0x55, 0x49, 0x54, 0x0a, // signature
                0x21, 0x11, 0x00, 0x0c, // version 2, PROXY, TCP over IPv4, 12 bytes
                192, 0, 2, 7, 198, 51, 100, 1, 0xc3, 0x50, 0x01, 0xbb,
            ]
        );
        let v6 = header("[2001:db8::7]:50000".parse().unwrap(), "[::1]:443".parse().unwrap());
        assert_eq!((v6.len(), &v6[12..16], &v6[48..]), (52, &[0x21, 0x21, 0, 36][..], &[0xc3, 0x50, 0x01, 0xbb][..]));
        assert_eq!((&v6[16..20], v6[47]), (&[0x20, 0x01, 0x0d, 0xb8][..], 1));
    }

    #[test]
    fn both_versions_are_read_back_and_their_beginnings_are_incomplete() {
        for pair in [["192.0.2.7:50000", "198.51.100.1:443"], ["[2001:db8::7]:50000", "[::1]:443"]] {
            let [client, destination] = pair.map(|address| address.parse().unwrap());
            for bytes in [header(client, destination), text_header(client, destination).into_bytes()] {
                let whole = Parsed::Header { length: bytes.len(), addresses: Some((client, destination)) };
                assert_eq!(parse(&[&bytes[..], b"GET"].concat()), Some(whole));
                assert!((0..bytes.len()).all(|length| parse(&bytes[..length]) == Some(Parsed::Incomplete)));
            }
        }
        assert_eq!((parse(b"PROPFIND /"), parse(b"PROXY TCP4 x\r\n")), (Some(Parsed::Absent), None));
    }
}
