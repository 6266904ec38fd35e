//! Test clients and a test backend that read and write raw bytes, for exchanges that hyper would refuse or hide.

use tokio::io::{AsyncBufRead, AsyncBufReadExt, BufReader};

use super::*;

/// The head of a message in HTTP/1 and its body. Bytes that are not printable ASCII are shown as `\xNN`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Message {
    pub(super) first_line: String,
    /// Names in lower case, with their values.
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: String,
}

fn shown(bytes: &[u8]) -> String {
    let show =
        |byte: &u8| if (b' '..=b'~').contains(byte) { char::from(*byte).into() } else { format!("\\x{byte:02X}") };
    bytes.iter().map(show).collect()
}

async fn line(stream: &mut (impl AsyncBufRead + Unpin)) -> Option<String> {
    let mut line = Vec::new();
    stream.read_until(b'\n', &mut line).await.ok()?;
    Some(shown(line.strip_suffix(b"\r\n")?))
}

impl Message {
    pub(super) async fn read_head(stream: &mut (impl AsyncBufRead + Unpin)) -> Option<Self> {
        let mut message = Self { first_line: line(stream).await?, ..Self::default() };
        while let Some((name, value)) = line(stream).await?.split_once(':') {
            message.headers.push((name.to_lowercase(), value.trim().to_owned()));
        }
        Some(message)
    }

    pub(super) async fn read_body(&mut self, stream: &mut (impl AsyncBufRead + Unpin)) -> Option<()> {
        let is_chunked = self.header("transfer-encoding") == "chunked";
        let mut length = self.header("content-length").parse().unwrap_or(0);
        loop {
            if is_chunked {
                length = usize::from_str_radix(&line(stream).await?, 16).ok()?;
            }
            let mut data = vec![0; length];
            stream.read_exact(&mut data).await.ok()?;
            self.body += &shown(&data);
            if !is_chunked || !line(stream).await?.is_empty() || length == 0 {
                return Some(());
            }
        }
    }

    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(own, _)| own == name).map_or("", |(_, value)| value)
    }

    /// Returns the target of a request, or the status of a response.
    pub(super) fn second_word(&self) -> &str {
        self.first_line.split(' ').nth(1).unwrap_or_default()
    }
}

/// The bytes that a [`Scripted`] task sends.
#[derive(Clone, Default)]
pub(super) struct Script {
    /// Sent as soon as the head of a request has arrived.
    pub(super) early: Vec<u8>,
    /// Sent after the body. If it is empty, the body is not read.
    pub(super) late: Vec<u8>,
}

/// A task that takes one request on each connection.
pub(super) struct Scripted {
    pub(super) server: Server,
    script: Arc<Mutex<Script>>,
    requests: Arc<Mutex<Vec<Message>>>,
}

impl Scripted {
    pub(super) const OK: &[u8] = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok";

    pub(super) fn start() -> Self {
        let task = Self { server: Server::silent("scripted"), script: Arc::default(), requests: Arc::default() };
        task.follow(b"", Self::OK);
        let listener = task.server.listen();
        let script = task.script.clone();
        let requests = task.requests.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Self::answer(BufReader::new(stream), script.clone(), requests.clone()));
            }
        });
        task
    }

    async fn answer(
        mut stream: BufReader<TcpStream>,
        script: Arc<Mutex<Script>>,
        requests: Arc<Mutex<Vec<Message>>>,
    ) -> Option<()> {
        let mut request = Message::read_head(&mut stream).await?;
        let script = locked(&script).clone();
        stream.write_all(&script.early).await.ok()?;
        if !script.late.is_empty() {
            request.read_body(&mut stream).await?;
        }
        locked(&requests).push(request);
        stream.write_all(&script.late).await.ok()
    }

    pub(super) fn follow(&self, early: &[u8], late: &[u8]) {
        *locked(&self.script) = Script { early: early.to_vec(), late: late.to_vec() };
    }

    pub(super) fn take_requests(&self) -> Vec<Message> {
        std::mem::take(&mut locked(&self.requests))
    }
}

/// Reads the interim responses and the final one, whose body must have a length or chunks.
pub(super) async fn responses(stream: &mut BufReader<TcpStream>) -> Vec<Message> {
    let mut responses = Vec::new();
    while let Some(mut response) = Message::read_head(stream).await {
        let is_final = !response.second_word().starts_with('1');
        if is_final && !["204", "304"].contains(&response.second_word()) {
            response.read_body(stream).await;
        }
        responses.push(response);
        if is_final {
            break;
        }
    }
    responses
}

pub(super) async fn ask(address: SocketAddr, request: &[u8]) -> Vec<Message> {
    let mut stream = BufReader::new(TcpStream::connect(address).await.unwrap());
    stream.write_all(request).await.unwrap();
    responses(&mut stream).await
}

/// A connection in HTTP/2 without TLS.
pub(super) struct Http2 {
    stream: TcpStream,
    next_id: u32,
}

/// A response in HTTP/2.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Frames {
    /// The header blocks, still compressed.
    pub(super) blocks: Vec<Vec<u8>>,
    pub(super) body: String,
}

/// Returns a field of a header block that is neither compressed nor indexed.
pub(super) fn field(name: &str, value: &[u8]) -> Vec<u8> {
    assert!(value.len() < 127);
    [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value].concat()
}

impl Http2 {
    pub(super) async fn connect(address: SocketAddr) -> Self {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        Self { stream, next_id: 1 }
    }

    /// Sends a GET request. `fields` are its path and its headers. The block is cut into two frames, the first padded.
    pub(super) async fn get(&mut self, host: &str, fields: &[u8]) -> Frames {
        let id = self.next_id.to_be_bytes();
        self.next_id += 2;
        let block = [&[0x82, 0x86], &field(":authority", host.as_bytes())[..], fields].concat();
        let (first, second) = block.split_at(block.len() / 2);
        let frame = |kind: u8, flags: u8, payload: &[u8]| {
            [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &id, payload].concat()
        };
        let request = [frame(1, 0x09, &[&[2], first, &[0, 0]].concat()), frame(9, 0x04, second)].concat();
        self.stream.write_all(&request).await.unwrap();
        let mut response = Frames::default();
        let mut head = [0; 9];
        while self.stream.read_exact(&mut head).await.is_ok() {
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.stream.read_exact(&mut payload).await.unwrap();
            match head[3] {
                _ if head[5..] != id => continue,
                0 => response.body += &shown(&payload),
                1 => response.blocks.push(payload),
                3 => break,
                _ => continue,
            }
            if head[4] & 1 == 1 {
                break;
            }
        }
        response
    }
}

impl Host {
    pub(super) fn address(&self) -> SocketAddr {
        locked(&self.network.proxy).unwrap()
    }
}
