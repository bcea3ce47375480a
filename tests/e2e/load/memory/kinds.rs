//! Peak memory over kinds of rows and sizes of `engine.memory`. Every size must give the same files.
//!
//! `LOGFERRY_TEST_BINARY` names another build to measure, such as a release. Seeds are positions in [`KINDS`].

use std::fs;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;
use test_support::{Process, Tmpfs};

use super::{MIB, debug_code, load_measured};
use crate::harness::{Job, assert_success, logferry, now_ms, seeds};
use crate::rng::Rng;

/// The process may take this much beyond `engine.memory`.
const OVERHEAD_MIB: u64 = 100;
/// A block of records has this size and is produced repeatedly. No compressor looks that far back.
const BLOCK_MIB: u64 = 16;
const LARGE_GROUPS: &str =
    "[output.parquet]\nrow_group_bytes = '512MiB'\n[limits]\ntask_bytes = '2GiB'\n";

#[derive(Clone, Copy)]
struct Kind {
    name: &'static str,
    input_mib: u64,
    threads: u64,
    hours: u64,
    /// The columns other than `ts`. If empty, they are inferred.
    columns: fn() -> String,
    /// The fields of a record other than `ts`.
    fields: fn(&mut Rng) -> String,
    /// More tables for the job file, where `DIRECTORY` holds a secret and [`PROTO`].
    settings: &'static str,
    /// Makes the line that is produced from the object with `ts` and the fields.
    line: fn(String) -> String,
}

const PROTO: &str = "syntax = 'proto3'; message Row { int64 ts = 1; repeated Item items = 2; }
    message Item { int64 id = 1; string text = 2; map<string, double> scores = 3; }";

const TEXT: Kind = Kind {
    name: "2 KB of random text",
    input_mib: 400,
    threads: 1,
    hours: 1,
    columns: || column("text", "string"),
    fields: |rng| text_field(rng, 2_000),
    settings: "",
    line: |object| object,
};

const NESTED: Kind = Kind {
    name: "nested, 102 leaves",
    threads: 2,
    columns: || {
        let texts = many(100, |n| format!("t{n}: string"));
        column(
            "event",
            &format!("struct<{texts}, items: list<struct<id: int64, tags: list<string>>>>"),
        )
    },
    fields: |rng| {
        let texts = many(100, |n| format!(r#""t{n}":"{}""#, text(rng, 40)));
        let items = many(rng.below(20), |id| {
            format!(r#"{{"id":{id},"tags":["{}",null]}}"#, text(rng, 20))
        });
        format!(r#""event":{{{texts},"items":[{items}]}}"#)
    },
    settings: LARGE_GROUPS,
    ..TEXT
};

const WIDE: Kind = Kind {
    name: "1,000 columns",
    threads: 2,
    columns: || many(1_000, |n| column(&format!("c{n}"), "int64")),
    fields: |rng| many(1_000, |n| format!(r#""c{n}":{}"#, rng.below(1_000_000))),
    ..TEXT
};

const KINDS: [Kind; 14] = [
    TEXT,
    Kind {
        name: "the same, row groups of 512 MiB",
        input_mib: 1_280,
        threads: 2,
        settings: LARGE_GROUPS,
        ..TEXT
    },
    Kind {
        name: "the same, 16 threads",
        input_mib: 1_280,
        threads: 16,
        settings: "[limits]\ntask_bytes = '96MiB'\n",
        ..TEXT
    },
    Kind {
        name: "tiny",
        input_mib: 128,
        threads: 2,
        columns: || column("n", "int64"),
        fields: |rng| format!(r#""n":{}"#, rng.below(1_000)),
        settings: "[limits]\ntask_bytes = '96MiB'\n",
        ..TEXT
    },
    WIDE,
    Kind {
        name: "1,000 columns, one filled",
        input_mib: 16,
        fields: |rng| format!(r#""c{}":{:100}"#, rng.below(1_000), 1),
        settings: "[limits]\ntask_bytes = '10MiB'\n",
        ..WIDE
    },
    Kind {
        name: "2 MB, columns inferred",
        threads: 2,
        columns: String::new,
        fields: |rng| text_field(rng, 2_000_000),
        ..TEXT
    },
    NESTED,
    Kind {
        name: "2,000 hours",
        threads: 2,
        hours: 2_000,
        fields: |rng| text_field(rng, 500),
        ..TEXT
    },
    Kind {
        name: "every second record set aside",
        threads: 2,
        fields: |rng| match rng.below(2) {
            0 => text_field(rng, 2_000),
            _ => format!(r#""text":["{}"]"#, text(rng, 2_000)),
        },
        settings: "[records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 90.0\n",
        ..TEXT
    },
    Kind {
        name: "Protobuf with lists and maps",
        threads: 2,
        columns: String::new,
        fields: |rng| {
            let item = |id| {
                format!(
                    r#"{{"id":{id},{},"scores":{{"a":1}}}}"#,
                    text_field(rng, 80)
                )
            };
            format!(r#""items":[{}]"#, many(20, item))
        },
        settings: "[records]\nformat = 'protobuf'\nschema_file = 'DIRECTORY/row.proto'\n",
        ..TEXT
    },
    Kind {
        name: "change events",
        threads: 2,
        columns: String::new,
        line: |row| format!(r#"{{"op":"u","source":{{"ts_ms":0}},"before":{row},"after":{row}}}"#),
        settings: "[records]\nenvelope = 'debezium'\n",
        ..TEXT
    },
    Kind {
        name: "access log",
        threads: 2,
        columns: String::new,
        fields: |rng| text(rng, 100),
        line: |path| {
            format!(
                r#"192.0.2.1 - - [10/Oct/2025:13:55:36 -0700] "GET /{} HTTP/1.1" 200 5"#,
                path.replace('"', "")
            )
        },
        settings: "[records]\nformat = 'common_log'\n",
        ..TEXT
    },
    Kind {
        name: "tiny, masked",
        input_mib: 128,
        threads: 2,
        columns: || column("n", "string"),
        fields: |rng| format!(r#""n":{}"#, rng.below(1_000)),
        settings: "[limits]\ntask_bytes = '96MiB'\n[privacy]\nmask = ['n']\nsecret_file = 'DIRECTORY/secret'\n",
        ..TEXT
    },
];

fn column(name: &str, column_type: &str) -> String {
    format!("{{name='{name}', type='{column_type}'}}")
}

fn many(count: u64, one: impl FnMut(u64) -> String) -> String {
    (0..count).map(one).collect::<Vec<_>>().join(",")
}

/// Random letters out of 64, eight at a time.
fn text(rng: &mut Rng, bytes: usize) -> String {
    let mut letters = Vec::with_capacity(bytes + 8);
    while letters.len() < bytes {
        let eight = (rng.next() & 0x3f3f_3f3f_3f3f_3f3f) + 0x3030_3030_3030_3030;
        letters.extend_from_slice(&eight.to_le_bytes());
    }
    String::from_utf8(letters).unwrap().replace('\\', "z")
}

fn text_field(rng: &mut Rng, bytes: usize) -> String {
    format!(r#""text":"{}""#, text(rng, bytes))
}

/// A broker of the measured build, with the records of one kind.
struct Topic {
    kind: Kind,
    address: String,
    records: u64,
    _broker: Process,
    dir: TempDir,
}

impl Topic {
    fn fill(kind: Kind) -> Self {
        let dir = TempDir::new().unwrap();
        let address = format!("127.0.0.1:{}", test_support::free_ports(1).unwrap()[0]);
        let mut broker = logferry();
        broker
            .args(["broker", "--listen", &address, "--data-dir"])
            .arg(dir.path().join("data"));
        let broker = Process::start("broker", &broker, &dir.path().join("log")).unwrap();
        let listens = || std::net::TcpStream::connect(&address).is_ok();
        test_support::wait_until(Duration::from_secs(20), listens).unwrap();
        let run = |line: String| {
            let mut command = logferry();
            command.args(line.split(' ')).current_dir(dir.path());
            assert_success(&command.output().unwrap());
        };
        let partitions = kind.threads;
        run(format!(
            "topics --brokers {address} create rows --partitions {partitions} --config max.message.bytes=4000000"
        ));

        let (mut rng, now) = (Rng(1), now_ms().unsigned_abs());
        let (mut block, mut lines) = (String::new(), 0);
        while (block.len() as u64) < BLOCK_MIB * MIB {
            let ts = now - rng.below(kind.hours) * 3_600_000;
            block += &((kind.line)(format!("{{\"ts\":{ts},{}}}", (kind.fields)(&mut rng))) + "\n");
            lines += 1;
        }
        fs::write(dir.path().join("block"), block).unwrap();
        fs::write(dir.path().join("row.proto"), PROTO).unwrap();
        fs::write(dir.path().join("secret"), text(&mut rng, 32)).unwrap();
        let encoding = match kind.settings.contains("protobuf") {
            true => " --schema row.proto --framing bare",
            false => "",
        };
        let blocks = kind.input_mib / BLOCK_MIB;
        for number in 0..blocks {
            run(format!(
                "produce --brokers {address} rows --file block --partition {}{encoding}",
                number % partitions
            ));
        }
        Self {
            kind,
            address,
            records: lines * blocks,
            _broker: broker,
            dir,
        }
    }

    fn settings(&self, memory_mib: u64) -> String {
        let Kind {
            threads, settings, ..
        } = self.kind;
        let schema = match (self.kind.columns)().as_str() {
            "" => "# inferred".to_owned(),
            columns => format!(
                "[schema]\ncolumns = [{}, {columns}]",
                column("ts", "timestamp_ms")
            ),
        };
        let event_time = if settings.contains("_log") {
            "record timestamp"
        } else {
            "ts"
        };
        let settings = settings.replace("DIRECTORY", self.dir.path().to_str().unwrap());
        format!(
            "{schema}\n{settings}[grouping]\nevent_time = ['{event_time}']\nmax_past = '100d'\n\
                 [engine]\nmemory = '{memory_mib}MiB'\nthreads = {threads}\n"
        )
    }

    fn job(&self, memory_mib: u64) -> Job {
        Job::new(&self.address, "rows", &self.settings(memory_mib))
    }

    /// Loads every record. Returns the peak in MiB, and the files with their lengths and checksums.
    fn load(&self, job: &Job) -> (u64, Vec<Value>) {
        let usual = job.load_command(&[]);
        let mut load = logferry();
        load.args(usual.get_args());
        load.envs(
            usual
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        let (loaded, peak) = load_measured(job, load);
        let files = loaded.expect(0).manifest()["files"]
            .as_array()
            .unwrap()
            .clone();
        let rows: u64 = files
            .iter()
            .map(|file| file["rows"].as_u64().unwrap())
            .sum();
        assert_eq!(rows, self.records);
        assert!(peak > 10 * MIB, "nothing was measured: {peak}");
        (peak.div_ceil(MIB), files)
    }
}

#[test]
fn a_row_group_larger_than_the_memory_stays_within_it_and_has_the_same_bytes() {
    let topic = Topic::fill(Kind {
        input_mib: 96,
        settings: LARGE_GROUPS,
        ..TEXT
    });
    let job = Job::on_hdfs(&topic.address, "rows", &topic.settings(64));
    let (peak, files) = topic.load(&job);
    assert!(peak < 64 + OVERHEAD_MIB, "{peak} MiB resident");
    job.verify();
    assert_eq!(files, topic.load(&topic.job(1_024)).1);
}

#[test]
fn nested_rows_come_back_from_disk_with_the_same_bytes() {
    let topic = Topic::fill(Kind {
        input_mib: 32,
        ..NESTED
    });
    assert_eq!(
        topic.load(&topic.job(64)).1,
        topic.load(&topic.job(1_024)).1
    );
}

#[test]
fn a_disk_too_full_for_encoded_bytes_is_named() {
    let topic = Topic::fill(Kind {
        input_mib: 32,
        ..TEXT
    });
    // The rows fit, but not their pages as well.
    let small = Tmpfs::mount(56 << 20).unwrap();
    let spill_dir = small.path().to_str().unwrap();
    let mut job = topic.job(64);
    job.set("LOGFERRY__JOB__ENGINE__SPILL_DIR", spill_dir);
    job.load().expect(69).says(&[spill_dir, "engine.spill_dir"]);
    assert_eq!(job.runs(), 0);
}

#[test]
#[ignore = "The peak memory of a load is measured for fourteen kinds of rows. Run: tests/long memory_kinds"]
fn long_memory_kinds() {
    println!("\nPeak resident memory in MiB, by engine.memory:");
    println!("| seed | rows | input, MiB | threads | 64 MiB | 256 MiB | 1 GiB | seconds |");
    println!("|---|---|---|---|---|---|---|---|");
    let mut problems = Vec::new();
    for (seed, kind) in (0..)
        .zip(KINDS)
        .filter(|(seed, _)| seeds(0..u64::MAX).contains(seed))
    {
        let Kind {
            name,
            input_mib,
            threads,
            ..
        } = kind;
        let begun = Instant::now();
        let topic = Topic::fill(kind);
        let mut first = None;
        let peaks = [64, 256, 1_024].map(|memory| {
            let (peak, files) = topic.load(&topic.job(memory));
            if peak >= memory + OVERHEAD_MIB + debug_code() / MIB {
                problems.push(format!("seed {seed} took {peak} MiB with {memory} MiB"));
            }
            if *first.get_or_insert_with(|| files.clone()) != files {
                problems.push(format!("seed {seed} wrote other files with {memory} MiB"));
            }
            peak.to_string()
        });
        let (peaks, seconds) = (peaks.join(" | "), begun.elapsed().as_secs());
        println!("| {seed} | {name} | {input_mib} | {threads} | {peaks} | {seconds} |");
    }
    assert!(problems.is_empty(), "{problems:#?}");
}
