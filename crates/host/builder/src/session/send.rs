//! Sends the result of a build to the client: a directory, or one stream of bytes.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};

use bytes::Bytes;
use skep_build::tree;
use tokio::sync::mpsc;

use super::{Call, LONG_QUEUE, SHORT_QUEUE, Session, stat};
use crate::error::{Result, invalid};
use crate::files::Selected;
use crate::wire::encode;
use crate::wire::proto::packet::Kind;
use crate::wire::proto::{Data, Packet};

const CHUNK_BYTES: usize = 64 << 10;

struct Chunks(mpsc::Sender<Bytes>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        let sent = self.0.blocking_send(encode(&Data { data: Bytes::copy_from_slice(chunk) }));
        sent.map(|()| chunk.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Session {
    /// Starts the call that delivers an output. `output` is its index among the build's `--output` flags.
    fn call_output(&self, output: usize) -> Call {
        let metadata = [("buildkit-attachable-exporter-id", &*output.to_string())];
        self.call("/moby.filesync.v1.FileSend/DiffCopy", &metadata, (SHORT_QUEUE, LONG_QUEUE))
    }

    /// Sends the bytes that `write` produces. Blocks until the client has stored them.
    pub(crate) fn send_stream(&self, output: usize, write: &dyn Fn(&mut dyn Write) -> Result<()>) -> Result<()> {
        let Call { outgoing, mut incoming } = self.call_output(output);
        let mut writer = BufWriter::with_capacity(CHUNK_BYTES, Chunks(outgoing));
        let written = write(&mut writer).and_then(|()| Ok(writer.flush()?));
        drop(writer);
        incoming.blocking_recv().transpose()?;
        written
    }

    /// Sends a directory. Blocks until the client has stored it.
    pub(crate) fn send_files(&self, output: usize, selected: &Selected) -> Result<()> {
        let mut call = self.call_output(output);
        let items: Vec<_> = selected.matches.iter().flat_map(|found| found.items.iter().skip(1)).collect();
        let mut first_names = HashMap::new();
        for item in &items {
            let size = selected.files.location(&item.path).symlink_metadata()?.len();
            let path = item.relative.as_path();
            let first_name = item.entry.inode.map(|inode| *first_names.entry(inode).or_insert(path));
            let stat = Some(stat::from_entry(path, &item.entry, size, first_name.filter(|first| *first != path)));
            call.send(Kind::Stat, Packet { stat, ..Packet::default() });
        }
        call.send(Kind::Stat, Packet::default());
        while let request = call.next_packet()?
            && request.kind() == Kind::Request
        {
            let item = items.get(request.id as usize).filter(|item| item.entry.kind == tree::Kind::File);
            let item = item.ok_or_else(|| invalid("the client asked for a file that was not offered"))?;
            let mut file = File::open(selected.files.location(&item.path))?;
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                let length = file.read(&mut buffer)?;
                let data = Bytes::copy_from_slice(&buffer[..length]);
                if !call.send(Kind::Data, Packet { id: request.id, data, ..Packet::default() }) || length == 0 {
                    break;
                }
            }
        }
        call.send(Kind::Finish, Packet::default());
        drop(call.outgoing);
        call.incoming.blocking_recv().transpose()?;
        Ok(())
    }
}
