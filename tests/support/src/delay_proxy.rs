//! A proxy that puts a broker or a NameNode at a distance, and counts the requests and their longest chain.
//!
//! It delays each request by a whole round trip, and limits no throughput. Requests that are sent together arrive
//! together. A broker's responses get the proxy's port in place of its own, so that clients keep using the proxy.

use std::collections::HashMap;
use std::io::{self, BufRead as _, Read, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

/// The start of a connection to a NameNode. Three more bytes precede the first frame.
const HADOOP: [u8; 4] = *b"hrpc";
/// `Metadata`, `FindCoordinator` and `DescribeCluster`, whose responses have addresses.
const WITH_ADDRESSES: [u8; 3] = [3, 10, 60];

const BUFFER_BYTES: usize = 120 << 10;

/// The requests that were answered.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestCounts {
    /// All of them.
    pub total: u32,
    /// The longest chain in which each was sent after the response to the one before had begun.
    pub in_sequence: u32,
}

/// A proxy in front of one server without TLS or SASL. Dropping it closes its port.
#[derive(Debug)]
pub struct DelayProxy(Arc<Route>);

#[derive(Debug)]
struct Route {
    address: SocketAddr,
    server: SocketAddr,
    round_trip: Duration,
    /// `None` once the proxy is dropped.
    counts: Mutex<Option<RequestCounts>>,
}

struct Connection {
    route: Arc<Route>,
    client: TcpStream,
    server: TcpStream,
    is_hadoop: bool,
    /// The place of each unanswered request in its chain, and whether its response has addresses.
    calls: Mutex<HashMap<u32, (u32, bool)>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl DelayProxy {
    /// Starts one for the server at `127.0.0.1:port`.
    ///
    /// # Errors
    /// If the address is invalid, or no port can be bound.
    pub fn start(server: &str, round_trip: Duration) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let route = Arc::new(Route {
            address: listener.local_addr()?,
            server: server.parse()?,
            round_trip,
            counts: Mutex::new(Some(RequestCounts::default())),
        });
        let proxy = Self(Arc::clone(&route));
        thread::spawn(move || {
            for client in listener
                .incoming()
                .map_while(Result::ok)
                .take_while(|_| lock(&route.counts).is_some())
            {
                let route = Arc::clone(&route);
                thread::spawn(move || Connection::serve(route, client));
            }
        });
        Ok(proxy)
    }

    /// The address that clients connect to.
    pub fn address(&self) -> String {
        self.0.address.to_string()
    }

    /// Returns the counts since the last call.
    pub fn take_counts(&self) -> RequestCounts {
        lock(&self.0.counts)
            .replace(RequestCounts::default())
            .unwrap_or_default()
    }
}

impl Drop for DelayProxy {
    fn drop(&mut self) {
        *lock(&self.0.counts) = None;
        // A connection wakes the listener's thread.
        TcpStream::connect(self.0.address).ok();
    }
}

impl Connection {
    #[expect(
        clippy::disallowed_methods,
        reason = "the proxy has threads of its own"
    )]
    fn serve(route: Arc<Route>, mut client: TcpStream) -> io::Result<()> {
        let (mut server, mut start) = (TcpStream::connect(route.server)?, [0; 7]);
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        client.read_exact(&mut start)?;
        let is_hadoop = start.starts_with(&HADOOP);
        let (preamble, start) = start.split_at(if is_hadoop { start.len() } else { 0 });
        server.write_all(preamble)?;
        let this = &Self {
            route,
            client,
            server,
            is_hadoop,
            calls: Mutex::default(),
        };
        let (sender, delayed) = mpsc::channel::<(Instant, Vec<u8>)>();
        thread::scope(|threads| {
            threads.spawn(|| {
                while this.pass_response().is_ok() {}
                this.client.shutdown(Shutdown::Both)
            });
            threads.spawn(move || {
                for (due, frame) in delayed {
                    thread::sleep(due.saturating_duration_since(Instant::now()));
                    (&this.server).write_all(&frame)?;
                }
                this.server.shutdown(Shutdown::Both)
            });
            let (mut requests, sender) = (start.chain(&this.client), sender);
            loop {
                let (frame, _) = read_frame(&mut requests, u64::MAX)?;
                this.note_request(&frame);
                sender
                    .send((Instant::now() + this.route.round_trip, frame))
                    .map_err(io::Error::other)?;
            }
        })
    }

    fn note_request(&self, frame: &[u8]) {
        let (id, has_addresses) = match (self.is_hadoop, frame) {
            // The header's length, kind and operation precede the id, which is signed. Negative ones get no response.
            (true, [_, _, _, _, _, 8, _, 16, _, 24, id @ ..]) if varint(id).is_multiple_of(2) => {
                (varint(id) / 2, false)
            }
            (false, &[_, _, _, _, high, key, _, _, a, b, c, d, ..]) => (
                u32::from_be_bytes([a, b, c, d]),
                high == 0 && WITH_ADDRESSES.contains(&key),
            ),
            _ => return,
        };
        let before = lock(&self.route.counts).unwrap_or_default().in_sequence;
        lock(&self.calls).insert(id, (before + 1, has_addresses));
    }

    fn pass_response(&self) -> io::Result<()> {
        let (mut frame, unread) = read_frame(&mut &self.server, 16)?;
        let id = match (self.is_hadoop, frame.split_at(4).1) {
            (true, [0..0x80, 8, id @ ..] | [0x80..=0xff, _, 8, id @ ..]) => varint(id),
            (_, body) => u32::from_be_bytes(body.first_chunk().copied().unwrap_or_default()),
        };
        let (place, has_addresses) = lock(&self.calls)
            .remove(&id)
            .ok_or(io::ErrorKind::InvalidData)?;
        if let Some(counts) = &mut *lock(&self.route.counts) {
            (counts.total, counts.in_sequence) = (counts.total + 1, counts.in_sequence.max(place));
        }
        let mut rest = (&self.server).take(unread);
        if has_addresses {
            rest.read_to_end(&mut frame)?;
            let [old, new] = [self.route.server, self.route.address].map(|at| {
                [
                    at.ip().to_string().as_bytes(),
                    &u32::from(at.port()).to_be_bytes(),
                ]
                .concat()
            });
            while let Some(at) = frame.windows(old.len()).position(|found| found == old) {
                frame.splice(at..at + old.len(), new.clone());
            }
        }
        (&self.client).write_all(&frame)?;
        let mut rest = io::BufReader::with_capacity(BUFFER_BYTES, rest);
        while let part @ [_, ..] = rest.fill_buf()? {
            let bytes = part.len();
            (&self.client).write_all(part)?;
            rest.consume(bytes);
        }
        Ok(())
    }
}

/// Reads a frame's length and up to `max_bytes` after it. Also returns the number of its unread bytes.
fn read_frame(stream: &mut impl Read, max_bytes: u64) -> io::Result<(Vec<u8>, u64)> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let (mut frame, length) = (length.to_vec(), u64::from(u32::from_be_bytes(length)));
    let read = stream.take(length.min(max_bytes)).read_to_end(&mut frame)?;
    Ok((frame, length - read as u64))
}

fn varint(bytes: &[u8]) -> u32 {
    match bytes {
        [byte @ 0x80..=0xff, rest @ ..] => u32::from(byte & 0x7f) | varint(rest) << 7,
        _ => bytes.first().copied().map_or(0, u32::from),
    }
}
