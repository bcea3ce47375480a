//! A client's connection, in plaintext or TLS.

use std::{fs::File, io, os::unix::fs::FileExt};

use bytes::{Buf, BufMut, BytesMut};
use rustix::net::SendFlags;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, Interest},
    net::TcpStream,
};
use tokio_rustls::server::TlsStream;

/// Bytes read ahead from a TLS client while a response is pending, to detect a disconnect.
const READ_AHEAD: usize = 16 * 1024;

/// Bytes of a file that are encrypted at a time. A client that stops reading holds no more than that.
const TLS_PIECE: usize = 64 * 1024;

/// A client's byte stream. Plaintext exposes the socket for system calls such as `sendfile`.
#[derive(Debug)]
pub(crate) enum Stream {
    /// Unencrypted.
    Plain(TcpStream),
    /// Within TLS.
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    /// Reads the available bytes; returns 0 at end of stream. Cancel safe.
    pub(crate) async fn read_buf(&mut self, buffer: &mut impl BufMut) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read_buf(buffer).await,
            Self::Tls(stream) => stream.read_buf(buffer).await,
        }
    }

    /// Waits until the stream is readable. With TLS it may return early. Cancel safe.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.readable().await,
            Self::Tls(_) => Ok(()),
        }
    }

    /// Writes part of `buffer`. Not cancel safe: close the connection after cancelling.
    pub(crate) async fn write_buf(&mut self, buffer: &mut impl Buf) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.write_buf(buffer).await,
            Self::Tls(stream) => stream.write_buf(buffer).await,
        }
    }

    /// Writes part of the bytes that precede a [`Stream::send_file`]. Not cancel safe.
    pub(crate) async fn write_before_file(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        let Self::Plain(stream) = self else {
            return self.write_buf(buffer).await;
        };
        let more = SendFlags::MORE | SendFlags::NOSIGNAL;
        let send = || Ok(rustix::net::send(&*stream, buffer.chunk(), more)?);
        let sent = stream.async_io(Interest::WRITABLE, send).await?;
        buffer.advance(sent);
        Ok(sent)
    }

    /// Sends file bytes from `position`, zero-copy in plaintext. Returns the count, or 0 at end of file.
    /// Blocks if they are not in the page cache. Not cancel safe.
    pub(crate) async fn send_file(
        &mut self,
        file: &File,
        position: u64,
        len: usize,
    ) -> io::Result<usize> {
        let stream = match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => {
                let mut piece = vec![0; len.min(TLS_PIECE)];
                let read = file.read_at(&mut piece, position)?;
                piece.truncate(read);
                stream.write_all(&piece).await?;
                drop(piece);
                stream.flush().await?;
                return Ok(read);
            }
        };
        let send = || {
            let mut position = position;
            let sent = rustix::fs::sendfile(&*stream, file, Some(&mut position), len)?;
            Ok(sent)
        };
        stream.async_io(Interest::WRITABLE, send).await
    }

    /// Flushes the bytes that TLS has buffered. Not cancel safe.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(_) => Ok(()),
            Self::Tls(stream) => stream.flush().await,
        }
    }

    /// Shuts down cleanly, so that the client does not see a truncated stream. Not cancel safe.
    pub(crate) async fn shutdown(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(_) => Ok(()),
            Self::Tls(stream) => stream.shutdown().await,
        }
    }

    /// Ends when the client has closed its side and nothing it sent is unread, in `buffer` or elsewhere; otherwise
    /// never. Cancel safe.
    ///
    /// Detecting a TLS close requires reading, so up to 16 KiB of client data goes into `buffer`. Beyond
    /// that, a disconnect goes unnoticed until the data is consumed.
    pub(crate) async fn client_left(&mut self, buffer: &mut BytesMut) {
        match self {
            Self::Plain(stream) => {
                let mut byte = [0];
                let ended = matches!(stream.peek(&mut byte).await, Ok(0) | Err(_));
                if ended && buffer.is_empty() {
                    return;
                }
            }
            Self::Tls(stream) => {
                while buffer.len() < READ_AHEAD {
                    buffer.reserve(READ_AHEAD);
                    match stream.read_buf(buffer).await {
                        Ok(0) | Err(_) if buffer.is_empty() => return,
                        Ok(0) | Err(_) => break,
                        Ok(_) => {}
                    }
                }
            }
        }
        std::future::pending::<()>().await;
    }
}
