//! The DNS queries that ACME's DNS challenge needs: CNAMEs, the zone of a name, the zone's name servers, and their TXT
//! records.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use skep_routes::resolver::with_port;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket, lookup_host};
use tokio::time::timeout;

const UDP_TIMEOUT: Duration = Duration::from_secs(2);
const TCP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CNAMES: usize = 16;
const MAX_NAME_SERVERS: usize = 16;

pub(super) struct Lookup {
    /// Recursive servers as `HOST:PORT`, which are tried in turn.
    pub(super) resolvers: Vec<String>,
    /// Port of authoritative servers.
    pub(super) port: u16,
}

impl Lookup {
    /// Uses the host's name servers if `resolvers` is empty.
    pub(super) fn new(resolvers: &[String]) -> Self {
        let of_host = || {
            let file = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
            let servers = file.lines().filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next());
            servers.map(with_port).collect()
        };
        Self { resolvers: if resolvers.is_empty() { of_host() } else { resolvers.to_vec() }, port: 53 }
    }

    /// Returns the data of the records that have exactly this name, or the error of the last resolver.
    async fn records(&self, name: &str, kind: RecordType) -> io::Result<Vec<RData>> {
        let mut failure = io::Error::other("there is no name server to ask");
        for resolver in &self.resolvers {
            match query(resolver, name, kind).await {
                Ok(records) => return Ok(records),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Returns the name at the end of the chain. A name that cannot be looked up is taken to have no CNAME.
    pub(super) async fn follow_cnames(&self, mut name: String) -> String {
        for _ in 0..MAX_CNAMES {
            match self.records(&name, RecordType::CNAME).await.as_deref() {
                Ok([RData::CNAME(target), ..]) => name = target.0.to_ascii(),
                Ok(_) => break,
                Err(error) => {
                    tracing::warn!(name, %error, "cannot look for a CNAME of a DNS challenge");
                    break;
                }
            }
        }
        name
    }

    /// Returns the closest domain of `name` that has an SOA record.
    pub(super) async fn zone<'a>(&self, name: &'a str) -> io::Result<&'a str> {
        for domain in domains(name) {
            if self.records(domain, RecordType::SOA).await?.iter().any(|data| matches!(data, RData::SOA(_))) {
                return Ok(domain);
            }
        }
        Err(io::Error::other("no domain of the name has an SOA record"))
    }

    /// Returns the addresses of the zone's name servers; none if they cannot be found.
    pub(super) async fn authoritative_servers(&self, name: &str) -> Vec<String> {
        let Ok(zone) = self.zone(name).await else { return Vec::new() };
        let mut servers = Vec::new();
        for data in self.records(zone, RecordType::NS).await.unwrap_or_default().into_iter().take(MAX_NAME_SERVERS) {
            let RData::NS(host) = data else { continue };
            for kind in [RecordType::A, RecordType::AAAA] {
                let records = self.records(&host.0.to_ascii(), kind).await.unwrap_or_default();
                let address = records.iter().find_map(RData::ip_addr);
                servers.extend(address.map(|address| SocketAddr::new(address, self.port).to_string()));
            }
        }
        servers
    }

    /// Whether all servers that answer have this TXT record; `None` if none answers.
    pub(super) async fn have_text(servers: &[String], name: &str, value: &str) -> Option<bool> {
        let is_value = |data: &RData| matches!(data, RData::TXT(text) if text.txt_data.concat() == value.as_bytes());
        let answers = join_all(servers.iter().map(|server| query(server, name, RecordType::TXT))).await;
        answers.iter().flatten().map(|records| records.iter().any(is_value)).reduce(|all, one| all && one)
    }
}

/// Returns an absolute name and the domains above it, the longest first, without the root.
pub(super) fn domains(name: &str) -> impl Iterator<Item = &str> + Send {
    std::iter::successors(Some(name), |name| Some(name.split_once('.')?.1).filter(|parent| !parent.is_empty()))
}

async fn query(server: &str, name: &str, kind: RecordType) -> io::Result<Vec<RData>> {
    let name = Name::from_ascii(name).map_err(io::Error::other)?;
    let mut question = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    question.metadata.recursion_desired = true;
    question.add_query(Query::query(name.clone(), kind));
    let bytes = question.to_vec().map_err(io::Error::other)?;
    let parse = |reply: Vec<u8>| {
        let reply = Message::from_vec(&reply).ok().filter(|reply| reply.metadata.id == question.metadata.id);
        reply.ok_or_else(|| io::Error::other(format!("{server} sent a malformed answer")))
    };
    let reply = match by_udp(server, &bytes).await.and_then(parse) {
        Ok(reply) if !reply.metadata.truncation => reply,
        _ => by_tcp(server, &bytes).await.and_then(parse)?,
    };
    match reply.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => {
            Ok(reply.answers.into_iter().filter(|record| record.name == name).map(|record| record.data).collect())
        }
        code => Err(io::Error::other(format!("{server} answered \"{code}\""))),
    }
}

async fn by_udp(server: &str, message: &[u8]) -> io::Result<Vec<u8>> {
    let exchange = async {
        let address = lookup_host(server).await?.next().ok_or(io::ErrorKind::NotFound)?;
        let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
        socket.connect(address).await?;
        socket.send(message).await?;
        let mut reply = vec![0; 4096];
        let length = socket.recv(&mut reply).await?;
        reply.truncate(length);
        Ok(reply)
    };
    timeout(UDP_TIMEOUT, exchange).await?
}

pub(super) async fn by_tcp(server: &str, message: &[u8]) -> io::Result<Vec<u8>> {
    let exchange = async {
        let length = u16::try_from(message.len()).map_err(io::Error::other)?;
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(&[&length.to_be_bytes(), message].concat()).await?;
        let mut reply = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut reply).await?;
        Ok(reply)
    };
    timeout(TCP_TIMEOUT, exchange).await?
}
