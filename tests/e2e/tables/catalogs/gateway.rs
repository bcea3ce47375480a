//! An HTTP gateway in front of a real catalog, for the answers that it never gives itself.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::thread;

pub(super) const TOKEN: &str = "the-bearer-token";
pub(super) const CLIENT_SECRET: &str = "a secret&more";

#[derive(Debug, Clone, Copy)]
pub(super) enum Misbehaviour {
    /// Closes each connection.
    Close,
    /// Never answers.
    Hang,
    /// Answers every request itself.
    Answer(u16, &'static str),
    /// Answers this many commits itself, without passing them on.
    AnswerCommits(u16, &'static str, u32),
    /// Passes this many commits on, and closes the connection instead of answering.
    LoseAnswers(u32),
    /// Demands [`TOKEN`], and issues it at `/token`.
    NeedToken,
}

pub(super) struct Gateway {
    address: SocketAddr,
    misbehaviour: Option<Arc<Mutex<Misbehaviour>>>,
}

impl Gateway {
    pub(super) fn start(upstream: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, misbehaviour) = (
            listener.local_addr().unwrap(),
            Arc::new(Mutex::new(Misbehaviour::LoseAnswers(0))),
        );
        let shared = Arc::downgrade(&misbehaviour);
        thread::spawn(move || {
            for (client, misbehaviour) in listener
                .incoming()
                .flatten()
                .map_while(|client| Some((client, Weak::upgrade(&shared)?)))
            {
                let upstream = upstream.clone();
                thread::spawn(move || serve(client, &upstream, &misbehaviour));
            }
        });
        Self {
            address,
            misbehaviour: Some(misbehaviour),
        }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(super) fn set(&self, misbehaviour: Misbehaviour) {
        *self.misbehaviour.as_ref().unwrap().lock().unwrap() = misbehaviour;
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        // The next connection ends the listener.
        self.misbehaviour = None;
        drop(TcpStream::connect(self.address));
    }
}

/// Serves one request, and closes the connection.
fn serve(
    mut client: TcpStream,
    upstream: &str,
    misbehaviour: &Mutex<Misbehaviour>,
) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(client.try_clone()?), String::new());
    while reader.read_line(&mut head)? > 2 {}
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = String::new();
    (&mut reader)
        .take(length.unwrap_or(0))
        .read_to_string(&mut body)?;
    let (is_commit, issued) = (
        head.starts_with("POST"),
        format!(r#"{{"access_token":"{TOKEN}"}}"#),
    );
    let (own_answer, is_lost) = match &mut *misbehaviour.lock().unwrap() {
        Misbehaviour::Close => return Ok(()),
        Misbehaviour::Hang => (Some((0, "")), true),
        Misbehaviour::Answer(status, text) => (Some((*status, *text)), false),
        Misbehaviour::AnswerCommits(status, text, left @ 1..) if is_commit => {
            *left -= 1;
            (Some((*status, *text)), false)
        }
        Misbehaviour::LoseAnswers(left @ 1..) if is_commit => {
            *left -= 1;
            (None, true)
        }
        Misbehaviour::NeedToken
            if head.starts_with("POST /token")
                && body.contains("client_secret=a%20secret%26more") =>
        {
            (Some((200, &*issued)), false)
        }
        Misbehaviour::NeedToken if !head.contains(&format!("Bearer {TOKEN}")) => {
            (Some((401, "{}")), false)
        }
        Misbehaviour::AnswerCommits(..)
        | Misbehaviour::LoseAnswers(_)
        | Misbehaviour::NeedToken => (None, false),
    };
    match own_answer {
        Some(_) if is_lost => io::copy(&mut reader, &mut io::sink()).map(drop),
        Some((status, text)) => write!(
            client,
            "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{text}",
            text.len()
        ),
        None => {
            let (mut server, mut answer) = (TcpStream::connect(upstream)?, Vec::new());
            write!(
                server,
                "{}\r\nconnection: close\r\n\r\n{body}",
                head.trim_end()
            )?;
            server.read_to_end(&mut answer)?;
            client.write_all(if is_lost { &[] } else { &answer })
        }
    }
}
