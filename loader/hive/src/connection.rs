//! One blocking connection to a Metastore: plain, or with SASL GSSAPI in Thrift's frames.

use std::collections::VecDeque;
use std::io::{self, BufReader, Read, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::{Duration, Instant};

use broker_kerberos::{Login, SaslClient};

use crate::error::Error;
use crate::thrift::{self, Reply, Struct};

/// The time limit for connecting and logging in, after which the next address is tried.
const GREETING: Duration = Duration::from_secs(15);
const MAX_FRAME: usize = 256 << 20;
/// The plain bytes in one protected frame. SASL peers accept 64 KiB after wrapping.
const WRAPPED_PIECE: usize = 60_000;

/// The status codes of Thrift's SASL negotiation.
const START: u8 = 1;
const OK: u8 = 2;
const COMPLETE: u8 = 5;

/// The settings of a client.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The `host:port` of each Metastore, in the order of preference.
    pub addresses: Vec<String>,
    /// Set if the Metastore demands SASL.
    pub kerberos: Option<Kerberos>,
    /// The user that a Metastore without SASL acts for.
    pub user: String,
    /// The timeout of each call.
    pub timeout: Duration,
}

/// The two sides of a Kerberos log-in.
#[derive(Debug, Clone)]
pub struct Kerberos {
    /// The client's credentials.
    pub login: Login,
    /// The Metastore's principal, in which `_HOST` stands for the host of its address.
    pub principal: String,
}

pub(crate) struct Connection {
    address: String,
    socket: BufReader<Socket>,
    sasl: Option<SaslClient>,
    /// The unread bytes of the last SASL frame.
    frame: VecDeque<u8>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Connection").field(&self.address).finish()
    }
}

impl Connection {
    /// Connects to the first Metastore that responds.
    pub(crate) fn open(settings: &Settings) -> Result<Self, Error> {
        let mut last = Error::Unreachable {
            address: String::new(),
            cause: "there is no address".to_owned(),
        };
        for address in &settings.addresses {
            match Self::open_at(address, settings) {
                Ok(connection) => return Ok(connection),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn open_at(address: &str, settings: &Settings) -> Result<Self, Error> {
        let limit = settings.timeout.min(GREETING);
        let stream = connect(address, limit).map_err(|error| Error::Unreachable {
            address: address.to_owned(),
            cause: error.to_string(),
        })?;
        let mut connection = Self {
            address: address.to_owned(),
            socket: BufReader::new(Socket {
                stream,
                deadline: Instant::now() + limit,
            }),
            sasl: None,
            frame: VecDeque::new(),
        };
        match &settings.kerberos {
            Some(kerberos) => connection.sasl = Some(connection.log_in(kerberos)?),
            None => {
                let user = Struct::default()
                    .with(1, &*settings.user)
                    .with(2, &[][..] as &[String]);
                // Hive's own client also goes on if the Metastore refuses this call.
                drop(connection.call("set_ugi", &thrift::request("set_ugi", user), limit)?);
            }
        }
        Ok(connection)
    }

    fn log_in(&mut self, kerberos: &Kerberos) -> Result<SaslClient, Error> {
        let address = self.address.clone();
        let failed = |error: broker_kerberos::Error| Error::Login {
            address: address.clone(),
            cause: error.to_string(),
            remedy: error.remedy().to_string(),
        };
        let name = kerberos.principal.split('@').next().unwrap_or_default();
        let (service, host) = match name.split_once('/').unwrap_or((name, "_HOST")) {
            (service, "_HOST") => (
                service,
                address.rsplit_once(':').map_or(&*address, |(host, _)| host),
            ),
            named => named,
        };
        let mut sasl = SaslClient::new(&kerberos.login, service, host).map_err(failed)?;
        let mut token = sasl.step(&[]).map_err(failed)?;
        self.send(&[START], b"GSSAPI")
            .map_err(|error| self.no_response("the log-in", &error))?;
        loop {
            let answer = self.send(&[OK], &token).and_then(|()| self.negotiation());
            match answer.map_err(|error| self.no_response("the log-in", &error))? {
                (COMPLETE, _) if sasl.is_complete() => return Ok(sasl),
                (OK, challenge) if !sasl.is_complete() => {
                    token = sasl.step(&challenge).map_err(failed)?;
                }
                (_, message) => {
                    return Err(Error::Login {
                        address,
                        cause: String::from_utf8_lossy(&message).into_owned(),
                        remedy: "compare `hive.principal` with hive.metastore.kerberos.principal, and the clocks of \
                                 both machines"
                            .to_owned(),
                    });
                }
            }
        }
    }

    fn negotiation(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let mut status = 0;
        self.socket.read_exact(std::slice::from_mut(&mut status))?;
        Ok((status, self.receive()?))
    }

    /// Sends an encoded request and reads its reply. The connection is unusable after an error.
    pub(crate) fn call(
        &mut self,
        call: &'static str,
        request: &[u8],
        timeout: Duration,
    ) -> Result<Reply, Error> {
        self.socket.get_mut().deadline = Instant::now() + timeout;
        let sent = match &mut self.sasl {
            None => self.socket.get_mut().write(request),
            Some(sasl) if !sasl.has_security_layer() => self.send(&[], request),
            Some(sasl) => {
                let frames: Result<Vec<_>, _> = request
                    .chunks(WRAPPED_PIECE)
                    .map(|piece| sasl.wrap(piece))
                    .collect();
                frames
                    .map_err(io::Error::other)
                    .and_then(|frames| frames.iter().try_for_each(|f| self.send(&[], f)))
            }
        };
        sent.and_then(|()| thrift::reply(&mut *self))
            .map_err(|error| self.no_response(call, &error))
    }

    fn send(&mut self, status: &[u8], payload: &[u8]) -> io::Result<()> {
        let length = u32::try_from(payload.len()).map_err(io::Error::other)?;
        self.socket
            .get_mut()
            .write(&[status, &length.to_be_bytes(), payload].concat())
    }

    fn receive(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > MAX_FRAME {
            return Err(io::Error::other("a frame exceeds 256 MiB"));
        }
        let mut payload = vec![0; length];
        self.socket.read_exact(&mut payload)?;
        Ok(payload)
    }

    fn no_response(&self, call: &'static str, error: &io::Error) -> Error {
        let cause = if matches!(
            error.kind(),
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut
        ) {
            "it timed out".to_owned()
        } else if error.kind() == io::ErrorKind::UnexpectedEof {
            "it closed the connection".to_owned()
        } else {
            error.to_string()
        };
        Error::NoResponse {
            address: self.address.clone(),
            call,
            cause,
        }
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.socket.get_ref().left().is_err()
    }
}

/// Reads the bytes of replies, without their SASL frames.
impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.sasl.is_none() {
            return self.socket.read(buffer);
        }
        while self.frame.is_empty() {
            let frame = self.receive()?;
            self.frame = match self.sasl.as_mut().filter(|sasl| sasl.has_security_layer()) {
                Some(sasl) => sasl.unwrap(&frame).map_err(io::Error::other)?.into(),
                None => frame.into(),
            };
        }
        self.frame.read(buffer)
    }
}

fn connect(address: &str, limit: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::other("the name has no address");
    for resolved in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&resolved, limit) {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// A socket with one deadline for a whole call, however slowly its bytes trickle.
struct Socket {
    stream: TcpStream,
    deadline: Instant,
}

impl Socket {
    fn left(&self) -> io::Result<Duration> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            Err(io::ErrorKind::TimedOut.into())
        } else {
            Ok(left)
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        bytes.chunks(64 << 10).try_for_each(|piece| {
            self.stream.set_write_timeout(Some(self.left()?))?;
            self.stream.write_all(piece)
        })
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(self.left()?))?;
        self.stream.read(buffer)
    }
}
