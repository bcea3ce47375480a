//! Reads positions from a text file with one line per partition: topic, partition and the next offset.

use std::path::Path;

use broker_client::protocol::ids::TopicName;
use broker_common::saved_text::without_bom;
use tokio::io::AsyncReadExt as _;

use super::StartOffsets;
use crate::error::{Error, refused};

/// The size limit of the file, enough for 200,000 partitions.
const MAX_BYTES: u64 = 64 << 20;

const FORM: &str = "write one line for each partition, such as `page_views:0:401223`, with the next offset to load";

/// Returns the offsets of a topic, among which must be `partitions`. `hint` ends the advice if they are missing.
pub(crate) async fn offsets(
    path: &Path,
    topic: &TopicName,
    partitions: &[i32],
    hint: &str,
) -> Result<StartOffsets, Error> {
    let refuse = |problem: String, remedy: String| {
        refused(
            format!(
                "cannot start at the offsets in {}: {problem}",
                path.display()
            ),
            remedy,
        )
    };
    let text = read(path).await.map_err(|error| {
        refuse(
            error.to_string(),
            format!("name a readable UTF-8 file; {hint}"),
        )
    })?;
    let offsets = parse(&text, topic).map_err(|problem| refuse(problem, FORM.to_owned()))?;
    match partitions
        .iter()
        .find(|partition| !offsets.contains_key(partition))
    {
        Some(missing) => Err(refuse(
            format!("it has no line for {topic}-{missing}"),
            format!("{FORM}; {hint}"),
        )),
        None => Ok(offsets),
    }
}

async fn read(path: &Path) -> std::io::Result<String> {
    let mut file = tokio::fs::File::open(path).await?.take(MAX_BYTES);
    let mut text = String::new();
    file.read_to_string(&mut text).await?;
    match file.limit() {
        0 => Err(std::io::Error::other("it has 64 MiB or more")),
        _ => Ok(text),
    }
}

/// Returns the offsets of one topic. The lines of all topics are checked.
fn parse(text: &str, topic: &TopicName) -> Result<StartOffsets, String> {
    let mut offsets = StartOffsets::new();
    for (line, number) in without_bom(text)
        .replace("\r\n", "\n")
        .split(['\n', '\r'])
        .zip(1..)
    {
        let line = line.split('#').next().unwrap_or_default();
        let is_separator = |c: char| c.is_whitespace() || ":,;|\"".contains(c);
        let fields: Vec<&str> = line
            .split(is_separator)
            .filter(|field| !field.is_empty())
            .collect();
        let entry = match fields[..] {
            [] => continue,
            [_, header, _] if header.eq_ignore_ascii_case("partition") => continue,
            [name, partition, offset] => {
                let offset = offset.parse::<i64>().ok().filter(|offset| *offset >= 0);
                partition
                    .parse::<i32>()
                    .ok()
                    .zip(offset)
                    .map(|position| (name, position))
            }
            _ => None,
        };
        let (name, (partition, offset)) = entry
            .ok_or_else(|| format!("line {number} is not a topic, a partition and an offset"))?;
        if name == topic.as_str()
            && offsets
                .insert(partition, offset)
                .is_some_and(|before| before != offset)
        {
            return Err(format!(
                "line {number} gives {topic}-{partition} a second offset"
            ));
        }
    }
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_as_tools_and_spreadsheets_save_them_give_the_same_offsets() {
        let topic = "a.b".parse().unwrap();
        for text in [
            "a.b:0:5\na.b:1:0\nother:0:9\n",
            "\u{feff}Topic;Partition;Offset\r\n\"a.b\";0;5\r\n\r\na.b;1;0",
            "# from the old loader\ra.b\t0\t5  # checked\ra.b, 1, 0\ra.b 0 5",
        ] {
            assert_eq!(
                parse(text, &topic),
                Ok(StartOffsets::from([(0, 5), (1, 0)])),
                "{text:?}"
            );
        }
        for (text, problem) in [
            ("a.b:0:5\r\na.b:0:6", "line 2 gives a.b-0 a second offset"),
            ("a.b,0,1,000", "line 1 is not"),
            ("\nother:0:-1", "line 2 is not"),
            ("a.b:0:", "line 1 is not"),
        ] {
            assert!(
                parse(text, &topic).unwrap_err().contains(problem),
                "{text:?}"
            );
        }
    }
}
