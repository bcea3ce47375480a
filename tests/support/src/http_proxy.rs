//! An HTTP server whose test answers each request, usually by passing it on. Each connection has one request.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};

/// A request with its whole body.
#[derive(Debug, Clone)]
pub struct HttpRequest {
    /// The request line and the headers, each with its line end.
    pub head: String,
    /// The body.
    pub body: Vec<u8>,
}

impl HttpRequest {
    fn read(stream: &TcpStream) -> Option<Self> {
        let (mut input, mut head) = (BufReader::new(stream), String::new());
        while input.read_line(&mut head).ok()? > 2 {}
        let mut request = Self {
            head: head.strip_suffix("\r\n")?.to_owned(),
            body: Vec::new(),
        };
        request.body.resize(
            request
                .header("content-length")
                .unwrap_or("0")
                .parse()
                .ok()?,
            0,
        );
        input.read_exact(&mut request.body).ok().map(|()| request)
    }

    /// The method and the target, such as `GET /a?b`.
    #[must_use]
    pub fn line(&self) -> &str {
        self.head.split(" HTTP/").next().unwrap_or_default()
    }

    /// Returns a header's value.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head
            .lines()
            .filter_map(|line| line.split_once(": "))
            .find_map(|(own, value)| own.eq_ignore_ascii_case(name).then_some(value))
    }

    /// Returns true if the response is whole. A server may keep the connection open although it was asked to close it.
    fn is_answered_by(&self, response: &[u8]) -> bool {
        let Some(end) = response.windows(4).position(|bytes| bytes == b"\r\n\r\n") else {
            return false;
        };
        let (head, body) = response.split_at(end + 4);
        let head = String::from_utf8_lossy(head).to_lowercase();
        match head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "))
        {
            _ if self.head.starts_with("HEAD") || head.starts_with("http/1.1 204") => true,
            Some(length) => length.parse() == Ok(body.len()),
            None => body.ends_with(b"\r\n0\r\n\r\n"),
        }
    }

    /// Sends it to `host:port`, and returns as much of the response as arrives.
    #[must_use]
    pub fn forward(&self, address: &str) -> Vec<u8> {
        let mut response = Vec::new();
        drop(TcpStream::connect(address).and_then(|mut server| {
            server.write_all(
                &[
                    self.head.as_bytes(),
                    b"connection: close\r\n\r\n",
                    &self.body,
                ]
                .concat(),
            )?;
            let mut piece = [0; 8192];
            while !self.is_answered_by(&response)
                && let length @ 1.. = server.read(&mut piece)?
            {
                response.extend(piece.iter().take(length));
            }
            Ok(())
        }));
        response
    }
}

/// The server, which ends when it is dropped.
#[derive(Debug)]
pub struct HttpProxy {
    address: SocketAddr,
    lines: Option<Arc<Mutex<Vec<String>>>>,
}

impl HttpProxy {
    /// `answer` returns the bytes of a response, or none to cut the connection.
    ///
    /// # Errors
    /// There is no free port.
    pub fn start(
        answer: impl Fn(HttpRequest) -> Vec<u8> + Send + Sync + 'static,
    ) -> std::io::Result<Self> {
        let (listener, lines) = (
            TcpListener::bind("127.0.0.1:0")?,
            Arc::<Mutex<Vec<String>>>::default(),
        );
        let (address, seen) = (listener.local_addr()?, Arc::downgrade(&lines));
        let serve = move |mut stream: TcpStream, seen: &std::sync::Weak<Mutex<Vec<String>>>| {
            let request = HttpRequest::read(&stream)?;
            seen.upgrade()?.lock().ok()?.push(request.line().to_owned());
            stream.write_all(&answer(request)).ok()
        };
        std::thread::Builder::new().spawn(move || {
            std::thread::scope(|scope| {
                for stream in listener
                    .incoming()
                    .flatten()
                    .take_while(|_| seen.strong_count() > 0)
                {
                    scope.spawn(|| serve(stream, &seen));
                }
            });
        })?;
        Ok(Self {
            address,
            lines: Some(lines),
        })
    }

    /// Returns a response.
    #[must_use]
    pub fn response(status: u16, body: &str) -> Vec<u8> {
        format!(
            "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        )
        .into()
    }

    /// Its address.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the [lines](HttpRequest::line) of the requests since the last call.
    #[must_use]
    pub fn take_lines(&self) -> Vec<String> {
        self.lines
            .iter()
            .flat_map(|lines| {
                std::mem::take(&mut *lines.lock().unwrap_or_else(PoisonError::into_inner))
            })
            .collect()
    }
}

impl Drop for HttpProxy {
    fn drop(&mut self) {
        self.lines = None;
        drop(TcpStream::connect(self.address));
    }
}
