//! Encodes and decodes the SPDY/3.1 frames that exec, attach and port-forward use. Flow control is left out, because
//! Kubernetes' clients do not use it.

use std::collections::BTreeMap;

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};

const HEAD_BYTES: usize = 8;
const MAX_FRAME_BYTES: usize = 1 << 20;
const MAX_HEADER_BYTES: usize = 16 << 10;
/// The first word of a control frame has the control bit, the version and the type.
const CONTROL: u32 = 0x8000_0000;
const SYN_STREAM: u32 = 0x8003_0001;
const SYN_REPLY: u32 = 0x8003_0002;
const RST_STREAM: u32 = 0x8003_0003;
const PING: u32 = 0x8003_0006;
const HEADERS: u32 = 0x8003_0008;
const FLAG_FIN: u8 = 1;
const REFUSED_STREAM: u32 = 3;

/// The protocol's zlib dictionary has these words, each after its length, and then [`DICTIONARY_END`].
const DICTIONARY_WORDS: &str = "options,head,post,put,delete,trace,accept,accept-charset,accept-encoding,\
    accept-language,accept-ranges,age,allow,authorization,cache-control,connection,content-base,content-encoding,\
    content-language,content-length,content-location,content-md5,content-range,content-type,date,etag,expect,expires,\
    from,host,if-match,if-modified-since,if-none-match,if-range,if-unmodified-since,last-modified,location,\
    max-forwards,pragma,proxy-authenticate,proxy-authorization,range,referer,retry-after,server,te,trailer,\
    transfer-encoding,upgrade,user-agent,vary,via,warning,www-authenticate,method,get,status,200 OK,version,HTTP/1.1,\
    url,public,set-cookie,keep-alive,origin";
const DICTIONARY_END: &str = "100101201202205206300302303304305306307402405406407408409410411412413414415416417502\
    504505203 Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request401 Unauthorized\
    403 Forbidden404 Not Found500 Internal Server Error501 Not Implemented503 Service Unavailable\
    Jan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMT\
    chunked,text/html,image/png,image/jpg,image/gif,application/xml,application/xhtml+xml,text/plain,text/javascript,\
    publicprivatemax-age=gzip,deflate,sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0.";

#[derive(Debug, PartialEq, Eq)]
pub enum Frame {
    /// The names of the headers are in lower case.
    Open {
        stream: u32,
        headers: BTreeMap<String, String>,
    },
    Data {
        stream: u32,
        bytes: Vec<u8>,
        is_last: bool,
    },
    Reset {
        stream: u32,
    },
    Ping {
        id: u32,
    },
    /// Settings, windows and the notice that no more streams will come.
    Other,
}

/// The client broke the protocol or a limit. The connection cannot go on.
#[derive(Debug, PartialEq, Eq)]
pub struct Malformed;

/// The server's side of a connection. In each direction, all headers share one zlib stream.
pub struct Session {
    received: Vec<u8>,
    /// Bytes of `received` that were returned as frames.
    used: usize,
    inflater: Decompress,
    deflater: Compress,
}

impl Default for Session {
    fn default() -> Self {
        Self {
            received: Vec::new(),
            used: 0,
            inflater: Decompress::new(true),
            deflater: Compress::new(Compression::fast(), true),
        }
    }
}

impl Session {
    /// Takes bytes that may end anywhere in a frame.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.received.drain(..std::mem::take(&mut self.used));
        self.received.extend_from_slice(bytes);
    }

    /// Returns `None` until the next frame is complete.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, Malformed> {
        let mut rest = &self.received[self.used..];
        if rest.len() < HEAD_BYTES {
            return Ok(None);
        }
        let kind = take_word(&mut rest)?;
        let [flags, high, middle, low] = take_word(&mut rest)?.to_be_bytes();
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if length > MAX_FRAME_BYTES {
            return Err(Malformed);
        }
        let Some(body) = rest.get(..length).map(<[u8]>::to_vec) else { return Ok(None) };
        self.used += HEAD_BYTES + length;
        self.decode(kind, flags, body).map(Some)
    }

    fn decode(&mut self, kind: u32, flags: u8, bytes: Vec<u8>) -> Result<Frame, Malformed> {
        /// The associated stream, the priority and the slot.
        const UNUSED_BYTES: usize = 6;
        let mut body = &bytes[..];
        Ok(match kind {
            ..CONTROL => Frame::Data { stream: kind, bytes, is_last: flags & FLAG_FIN != 0 },
            SYN_STREAM => {
                let stream = take_word(&mut body)? & !CONTROL;
                Frame::Open { stream, headers: self.headers(body.get(UNUSED_BYTES..).ok_or(Malformed)?)? }
            }
            RST_STREAM => Frame::Reset { stream: take_word(&mut body)? },
            PING => Frame::Ping { id: take_word(&mut body)? },
            SYN_REPLY | HEADERS => return Err(Malformed),
            _ => Frame::Other,
        })
    }

    fn headers(&mut self, compressed: &[u8]) -> Result<BTreeMap<String, String>, Malformed> {
        let mut block = Vec::with_capacity(MAX_HEADER_BYTES);
        if let Err(error) = self.inflater.decompress_vec(compressed, &mut block, FlushDecompress::Sync) {
            /// The head of a zlib stream, with the checksum of its dictionary.
            const ZLIB_HEAD_BYTES: usize = 6;
            error.needs_dictionary().ok_or(Malformed)?;
            self.inflater.set_dictionary(&dictionary()).map_err(|_| Malformed)?;
            let rest = compressed.get(ZLIB_HEAD_BYTES..).ok_or(Malformed)?;
            self.inflater.decompress_vec(rest, &mut block, FlushDecompress::Sync).map_err(|_| Malformed)?;
        }
        if block.len() >= MAX_HEADER_BYTES {
            return Err(Malformed);
        }
        let mut rest = &block[..];
        (0..take_word(&mut rest)?).map(|_| Ok((take_text(&mut rest)?.to_lowercase(), take_text(&mut rest)?))).collect()
    }

    /// Returns the reply that accepts a stream. Replies must be sent in the order in which they were made.
    pub fn accept(&mut self, stream: u32) -> Result<Vec<u8>, Malformed> {
        let no_headers = 0_u32.to_be_bytes();
        let mut body = Vec::with_capacity(64);
        body.extend(stream.to_be_bytes());
        self.deflater.compress_vec(&no_headers, &mut body, FlushCompress::Sync).map_err(|_| Malformed)?;
        Ok(frame(SYN_REPLY, 0, &body))
    }
}

pub fn data(stream: u32, bytes: &[u8]) -> Vec<u8> {
    frame(stream, 0, bytes)
}

/// Closes the server's direction of a stream.
pub fn end(stream: u32) -> Vec<u8> {
    frame(stream, FLAG_FIN, &[])
}

pub fn refuse(stream: u32) -> Vec<u8> {
    frame(RST_STREAM, 0, &[stream, REFUSED_STREAM].map(u32::to_be_bytes).concat())
}

/// The answer to a ping is a ping with the same id.
pub fn ping(id: u32) -> Vec<u8> {
    frame(PING, 0, &id.to_be_bytes())
}

fn frame(kind: u32, flags: u8, body: &[u8]) -> Vec<u8> {
    debug_assert!(body.len() <= MAX_FRAME_BYTES);
    let [.., high, middle, low] = body.len().to_be_bytes();
    [&kind.to_be_bytes()[..], &[flags, high, middle, low], body].concat()
}

fn take_word(bytes: &mut &[u8]) -> Result<u32, Malformed> {
    let (word, rest) = bytes.split_first_chunk().ok_or(Malformed)?;
    *bytes = rest;
    Ok(u32::from_be_bytes(*word))
}

fn take_text(bytes: &mut &[u8]) -> Result<String, Malformed> {
    let length = take_word(bytes)? as usize;
    Ok(String::from_utf8_lossy(bytes.split_off(..length).ok_or(Malformed)?).into_owned())
}

fn with_length(word: &str) -> Vec<u8> {
    [&(word.len() as u32).to_be_bytes()[..], word.as_bytes()].concat()
}

fn dictionary() -> Vec<u8> {
    DICTIONARY_WORDS.split(',').flat_map(with_length).chain(DICTIONARY_END.bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opening(port: &str) -> Vec<u8> {
        let mut deflater = Compress::new(Compression::best(), true);
        assert_eq!(deflater.set_dictionary(&dictionary()).unwrap(), 0xe3c6_a7c2, "the protocol's checksum");
        let block = [vec![0, 0, 0, 1], with_length("Port"), with_length(port)].concat();
        let mut body = Vec::with_capacity(1024);
        body.extend([0, 0, 0, 3, 0, 0, 0, 0, 0, 0]);
        deflater.compress_vec(&block, &mut body, FlushCompress::Sync).unwrap();
        frame(SYN_STREAM, 0, &body)
    }

    #[test]
    fn frames_may_be_cut_anywhere() {
        let bytes = [opening("80"), data(3, b"hi"), end(3)].concat();
        for size in 1..=bytes.len() {
            let mut session = Session::default();
            let mut frames = Vec::new();
            for piece in bytes.chunks(size) {
                session.receive(piece);
                frames.extend(std::iter::from_fn(|| session.next_frame().unwrap()));
            }
            let expected = [
                Frame::Open { stream: 3, headers: [("port".to_owned(), "80".to_owned())].into() },
                Frame::Data { stream: 3, bytes: b"hi".to_vec(), is_last: false },
                Frame::Data { stream: 3, bytes: Vec::new(), is_last: true },
            ];
            assert_eq!(frames, expected);
        }
    }

    #[test]
    fn oversized_and_short_frames_end_the_connection() {
        for bytes in
            [opening(&"8".repeat(MAX_HEADER_BYTES)), vec![0, 0, 0, 1, 0, 255, 0, 0], frame(SYN_STREAM, 0, &[1])]
        {
            let mut session = Session::default();
            session.receive(&bytes);
            assert_eq!(session.next_frame(), Err(Malformed));
        }
    }
}
