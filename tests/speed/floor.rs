//! The floor: the minimum work of any broker for a produce request. It receives, checks the CRC, writes to
//! the page cache and responds.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::thread;

use anyhow::{Context, Result, ensure};
use broker_client::protocol::ByteString;
use broker_client::protocol::frame::encode_response;
use broker_client::protocol::messages::ProduceResponse;
use broker_client::protocol::messages::produce::{PartitionProduceResponse, TopicProduceResponse};
use broker_client::protocol::record::BatchHeader;
use bytes::{Buf as _, BytesMut};

use crate::load::PRODUCE_VERSION;

/// More than any load here has.
const PARTITIONS: usize = 16;

/// The position of the first byte that a batch's CRC covers.
const CHECKED_FROM: usize = 21;

/// One file per partition, shared by all topics.
type Logs = [Mutex<File>];

/// Serves until killed. Supports only the requests of [`crate::load`].
pub(crate) fn serve(address: &str, folder: &Path) -> Result<()> {
    let logs = (0..PARTITIONS)
        .map(|partition| {
            Ok(Mutex::new(File::create(
                folder.join(partition.to_string()),
            )?))
        })
        .collect::<Result<Vec<_>>>()?;
    let listener = TcpListener::bind(address)?;
    thread::scope(|scope| {
        for connection in listener.incoming() {
            let (connection, logs) = (connection?, &logs);
            // An error only means that the client disconnected.
            scope.spawn(move || drop(answer_all(connection, logs)));
        }
        Ok(())
    })
}

fn answer_all(mut connection: TcpStream, logs: &Logs) -> Result<()> {
    connection.set_nodelay(true)?;
    let mut buffer = Vec::new();
    let mut answer = BytesMut::new();
    loop {
        let mut prefix = [0; 4];
        connection.read_exact(&mut prefix)?;
        let length = usize::try_from(i32::from_be_bytes(prefix))?;
        if buffer.len() < length {
            buffer.resize(length, 0);
        }
        let request = buffer.get_mut(..length).context("the buffer has room")?;
        connection.read_exact(request)?;
        append(request, logs, &mut answer)?;
        connection.write_all(&answer)?;
        answer.clear();
    }
}

/// Parses a request of the only supported version, writes its batches, and encodes the response.
fn append(mut request: &[u8], logs: &Logs, answer: &mut BytesMut) -> Result<()> {
    request.advance(4); // key and version
    let correlation_id = request.get_i32();
    skip_string(&mut request); // client
    skip_string(&mut request); // transaction
    request.advance(6); // acks and timeout
    ensure!(request.get_i32() == 1, "one topic per request");
    skip_string(&mut request);
    let mut partitions = Vec::new();
    for _ in 0..request.get_i32() {
        let index = request.get_i32();
        let length = usize::try_from(request.get_i32())?;
        let (batch, rest) = request.split_at_checked(length).context("a cut batch")?;
        request = rest;
        let crc = BatchHeader::parse(batch)?.crc;
        let checked = batch.get(CHECKED_FROM..).unwrap_or_default();
        ensure!(crc32c::crc32c(checked) == crc, "a damaged batch");
        let log = logs.get(usize::try_from(index)?).context("no such log")?;
        log.lock()
            .unwrap_or_else(PoisonError::into_inner)
            .write_all(batch)?;
        partitions.push(PartitionProduceResponse {
            index,
            ..PartitionProduceResponse::default()
        });
    }
    let response = ProduceResponse {
        responses: vec![TopicProduceResponse {
            name: ByteString::from_static("floor"),
            partition_responses: partitions,
            ..TopicProduceResponse::default()
        }],
        ..ProduceResponse::default()
    };
    encode_response(answer, &response, PRODUCE_VERSION, correlation_id)?;
    Ok(())
}

/// Skips a nullable string.
fn skip_string(request: &mut &[u8]) {
    let length = usize::try_from(request.get_i16()).unwrap_or(0);
    request.advance(length);
}
