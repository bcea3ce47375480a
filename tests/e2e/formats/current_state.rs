//! Current-state tables of real Debezium events equal their table in the database.

use std::time::Duration;

use serde_json::{Value, json};

use super::envelopes::{Capture, TOPICS};
use crate::harness::{Job, pause, spawn};
use crate::rng::Rng;
use crate::tables::COMMIT_STEPS;
use crate::tables::clients::{LineClient, pyiceberg};

/// Both large columns are too large for their row, so an update that does not change them leaves them out.
const TABLE: &str = "create table items (id int primary key, n int, body text, numbers int[]);
    alter table items alter body set storage external, alter numbers set storage external";
const INSERT: &str =
    "insert into items select g, 0, repeat(md5(random()::text), 100), array_fill(g, array[900])
    from generate_series(1, 30) g on conflict do nothing";
const SNAPSHOT: &str = r#"insert into signals values ('s', 'execute-snapshot', '{"data-collections": ["public.items"]}')"#;
const COLUMNS: [&str; 5] = ["id", "n", "body", "numbers", "added"];

fn change(round: u64, random: &mut Rng) -> String {
    let some = format!("id % 5 = {}", random.below(5));
    let own = match round {
        10 => format!("truncate items; {INSERT}"),
        20 => "alter table items add added int default 7".to_owned(),
        30 => "alter table items alter id type bigint".to_owned(),
        _ if round.is_multiple_of(3) => format!("delete from items where {some}; {INSERT}"),
        _ if round % 3 == 1 => {
            format!("update items set id = id + 100 * {round} where id < 100 and {some}")
        }
        _ => format!("update items set body = repeat(md5(random()::text), 100) where {some}"),
    };
    format!(
        "{own}; update items set n = n + 1 where id % 2 = {}",
        round % 2
    )
}

/// Kills a load at one of its steps, or after a while. Returns false if it has ended first.
fn kill_load(job: &Job, random: &mut Rng) -> bool {
    if random.chance(30) {
        let mut load = spawn(job.load_command(&[]));
        pause(Duration::from_millis(random.below(300)));
        load.kill().unwrap();
        return load.wait().unwrap().code().is_none();
    }
    let step = random.pick(&[COMMIT_STEPS, &["rewrite.written"]].concat());
    let code = job
        .load_killed_at(&format!("{step}={}*off->return(kill)", 1 + random.below(2)))
        .status
        .code();
    assert!(matches!(code, None | Some(0)));
    code.is_none()
}

fn by_sql(job: &Job) -> Value {
    let output = job
        .sql(
            &[],
            &format!("select {} from job_current order by id", COLUMNS.join(", ")),
        )
        .output()
        .unwrap();
    let rows = serde_json::Deserializer::from_slice(&output.stdout)
        .into_iter::<Value>()
        .map(Result::unwrap);
    rows.map(|row| json!(COLUMNS.map(|name| &row[name])))
        .collect()
}

/// Loads until all tables have the database's rows, and returns those. A negative key has lost its large values.
fn wait_until_equal(capture: &Capture, jobs: &[Job]) -> Value {
    let large = "case when id > 0 then body end, case when id > 0 then numbers end";
    let query =
        format!("select json_agg(json_build_array(id, n, {large}, added) order by id) from items");
    let expected: Value = capture.database.run(&query).unwrap().parse().unwrap();
    for job in jobs {
        test_support::wait_until(Duration::from_secs(90), || {
            job.load().expect(0);
            by_sql(job) == expected
        })
        .unwrap();
    }
    expected
}

#[test]
#[ignore = "Debezium's events in three encodings are loaded through 50 kills. Spark, pyiceberg and our SQL must then \
            see PostgreSQL's rows. Run: tests/long current_state"]
fn long_current_state_equals_postgresql_through_50_kills() {
    let (capture, mut random) = (
        Capture::with_partitions(&format!("{TABLE}; {INSERT}"), 3),
        Rng(1),
    );
    let (broker, run) = (&capture.world.broker, |statements: &str| {
        capture.database.run(statements).unwrap()
    });
    capture.wait_for(30);
    let jobs = TOPICS.map(|topic| {
        let options = ["--current", "--registry", &capture.world.url()];
        let job = Job::from_init(
            &broker.address,
            topic,
            if topic == "avro" {
                &options
            } else {
                &options[..1]
            },
        );
        // With it, the large values that this test loses on purpose would change the exit codes.
        job.edit("follow_schema = true", "");
        job.load().expect(0);
        job
    });
    let (mut kills, mut round) = (0, 0);
    while kills < 50 || round <= 30 {
        run(&change(round, &mut random));
        kills += jobs
            .iter()
            .filter(|job| kill_load(job, &mut random))
            .count();
        round += 1;
    }
    run(SNAPSHOT);
    wait_until_equal(&capture, &jobs);
    run(
        "update items set n = -n where id % 3 = 0; update items set id = -id where id = (select max(id) from items)",
    );
    let expected = wait_until_equal(&capture, &jobs);
    let mut spark = LineClient::spark(&["type=hadoop".to_owned(), "warehouse=file:///".to_owned()]);
    for job in &jobs {
        let table = format!("{}/_current", job.dataset);
        for _ in 0..2 {
            let mut rows = pyiceberg(&json!(["", table, "select", COLUMNS]));
            rows.as_array_mut()
                .unwrap()
                .sort_by_key(|row| row[0].as_i64());
            assert!(rows == expected && by_sql(job) == expected);
            assert!(
                spark
                    .sql(&format!(
                        "select {} from `c{}` order by id",
                        COLUMNS.join(", "),
                        table.replace('/', "`.`")
                    ))
                    .unwrap()
                    == expected
            );
            assert_eq!(
                job.verify()["current"]["omissions"]["unavailable_values"],
                2
            );
            job.run("maintain", &["--snapshot-age=0s"]).expect(0);
        }
    }
}
