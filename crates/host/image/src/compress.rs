//! Detection of compression, and readers and writers that hash the data.

use std::fs::File;
use std::io::{self, BufReader, Read, Write as _};
use std::sync::mpsc::{SyncSender, sync_channel};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::id::Digest;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Compression {
    None,
    Gzip,
    Zstd,
}

const READ_BUFFER_BYTES: usize = 128 * 1024;
const LONGEST_MAGIC_BYTES: u64 = 6;

/// Detects the compression by the first bytes. Media types in registries and archives are often wrong.
fn detect(head: &[u8]) -> io::Result<Compression> {
    const MAGIC: [(&[u8], Option<Compression>, &str); 4] = [
        (&[0x1f, 0x8b, 0x08], Some(Compression::Gzip), "gzip"),
        (&[0x28, 0xb5, 0x2f, 0xfd], Some(Compression::Zstd), "zstd"),
        (b"BZh", None, "bzip2"),
        (&[0xfd, b'7', b'z', b'X', b'Z', 0], None, "xz"),
    ];
    for (magic, compression, name) in MAGIC {
        if head.starts_with(magic) {
            return compression.ok_or_else(|| {
                io::Error::new(
                    io::ErrorKind::Unsupported,
                    format!("the data is compressed with {name}; only gzip, zstd and plain tar are read"),
                )
            });
        }
    }
    Ok(Compression::None)
}

/// Returns a reader for the uncompressed data.
pub(super) fn decompress<'a>(mut input: impl Read + Send + 'a) -> io::Result<(Compression, Box<dyn Read + Send + 'a>)> {
    // A body may arrive in pieces that are shorter than a magic number.
    let mut head = Vec::new();
    (&mut input).take(LONGEST_MAGIC_BYTES).read_to_end(&mut head)?;
    let compression = detect(&head)?;
    let input = BufReader::with_capacity(READ_BUFFER_BYTES, io::Cursor::new(head).chain(input));
    let reader: Box<dyn Read + Send + 'a> = match compression {
        Compression::None => Box::new(input),
        Compression::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
        Compression::Zstd => Box::new(zstd::stream::read::Decoder::with_buffer(input)?),
    };
    Ok((compression, reader))
}

/// Same as `decompress`, but also reads bzip2 and xz, which users' archives have and registries' blobs do not.
pub fn decompress_archive<'a>(mut input: impl Read + Send + 'a) -> io::Result<Box<dyn Read + Send + 'a>> {
    let mut head = Vec::new();
    (&mut input).take(LONGEST_MAGIC_BYTES).read_to_end(&mut head)?;
    let whole = io::Cursor::new(head.clone()).chain(input);
    Ok(match head[..] {
        [b'B', b'Z', b'h', ..] => Box::new(bzip2::read::MultiBzDecoder::new(whole)),
        [0xfd, b'7', b'z', b'X', b'Z', 0] => Box::new(lzma_rust2::XzReader::new(BufReader::new(whole), true)),
        _ => decompress(whole)?.1,
    })
}

/// Passes `input` to `read`, while another thread compresses what was read into `output`.
pub(super) fn read_and_compress<T>(
    input: impl Read,
    output: File,
    read: impl FnOnce(&mut dyn Read) -> T,
) -> io::Result<T> {
    compress_chunks(output, |copies| read(&mut BufReader::with_capacity(READ_BUFFER_BYTES, Tee { input, copies })))
}

/// Runs `write`, while another thread compresses what was written into `output`.
pub(super) fn write_and_compress<T>(output: File, write: impl FnOnce(&mut dyn io::Write) -> T) -> io::Result<T> {
    compress_chunks(output, |chunks| write(&mut io::BufWriter::with_capacity(READ_BUFFER_BYTES, Chunks(chunks))))
}

struct Chunks(SyncSender<Vec<u8>>);

impl io::Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(bytes.to_vec()).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn compress_chunks<T>(output: File, produce: impl FnOnce(SyncSender<Vec<u8>>) -> T) -> io::Result<T> {
    const CHUNKS_AHEAD: usize = 32;
    let (copies, chunks) = sync_channel::<Vec<u8>>(CHUNKS_AHEAD);
    std::thread::scope(|scope| {
        let compressing = scope.spawn(move || {
            let mut encoder = zstd::Encoder::new(skep_os::sync::EarlyWriteback::new(output), 1)?;
            chunks.iter().try_for_each(|chunk| encoder.write_all(&chunk))?;
            encoder.finish()?.flush()
        });
        let result = produce(copies);
        compressing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map(|()| result)
    })
}

/// Sends a copy of the bytes that are read through it.
struct Tee<R> {
    input: R,
    copies: SyncSender<Vec<u8>>,
}

impl<R: Read> Read for Tee<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.input.read(buffer)?;
        self.copies.send(buffer[..n].to_vec()).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(n)
    }
}

/// Hashes and counts the bytes that are read through it.
pub(super) struct HashReader<R> {
    inner: R,
    hasher: Sha256,
    count: u64,
}

impl<R: Read> HashReader<R> {
    pub(super) fn new(inner: R) -> Self {
        Self { inner, hasher: Sha256::new(), count: 0 }
    }

    /// Reads to the end, because tar readers stop at the end marker, but the digest covers everything.
    pub(super) fn finish(mut self) -> io::Result<(Digest, u64)> {
        io::copy(&mut self, &mut io::sink())?;
        Ok((Digest::from_hasher(self.hasher), self.count))
    }
}

impl<R: Read> Read for HashReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.hasher.update(&buffer[..n]);
        self.count += n as u64;
        Ok(n)
    }
}

/// Hashes and counts the bytes that are written through it.
pub(super) struct HashWriter<W> {
    inner: W,
    hasher: Sha256,
    count: u64,
}

impl<W: io::Write> HashWriter<W> {
    pub(super) fn new(inner: W) -> Self {
        Self { inner, hasher: Sha256::new(), count: 0 }
    }

    pub(super) fn finish(mut self) -> io::Result<(Digest, u64)> {
        self.inner.flush()?;
        Ok((Digest::from_hasher(self.hasher), self.count))
    }
}

impl<W: io::Write> io::Write for HashWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let n = self.inner.write(bytes)?;
        self.hasher.update(&bytes[..n]);
        self.count += n as u64;
        Ok(n)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn compression_is_detected_by_the_first_bytes() {
        let plain = b"some tar".to_vec();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&plain).unwrap();
        let cases = [
            (plain.clone(), Compression::None),
            (gzip.finish().unwrap(), Compression::Gzip),
            (zstd::encode_all(&plain[..], 1).unwrap(), Compression::Zstd),
        ];
        for (bytes, expected) in cases {
            let (found, reader) = decompress(&bytes[..]).unwrap();
            assert_eq!(found, expected);
            let (digest, count) = HashReader::new(reader).finish().unwrap();
            assert_eq!((digest, count), (Digest::of(&plain), 8));
        }
        let error = decompress(&b"BZh91AY"[..]).err().unwrap().to_string();
        assert!(error.contains("bzip2"), "{error}");
    }
}
