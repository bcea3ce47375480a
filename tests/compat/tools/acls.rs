//! Compares our verdicts with Apache Kafka's `StandardAuthorizer`, on cases that `AclCases.java` generates.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::thread;

use super::program;
use super::secured::Secured;

const REQUESTS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/compat/tools/requests.yaml"
);

/// The number of differences that a failure shows for each request.
const SHOWN: usize = 2;

/// One line of the program: a request, and the broker's answer to it.
#[derive(Debug)]
struct Verdict {
    seed: String,
    request: String,
    answer: String,
    circumstances: String,
}

#[test]
fn each_request_gets_the_verdict_of_apache_kafka() {
    let text = std::fs::read_to_string(REQUESTS).unwrap();
    let requests = text.matches("\n  api: ").count() as u64;
    compare(false, &(0..requests));
}

#[test]
#[ignore = "4,000 generated cases of ACLs and requests get the same verdicts as in Apache Kafka. \
            Run: tests/long acls"]
fn long_acls() {
    let named = named_seeds();
    let verdicts = compare(false, named.as_ref().unwrap_or(&(0..2000)));
    let mut answers: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for verdict in &verdicts {
        let answers = answers.entry(&verdict.request).or_default();
        answers.insert(&verdict.answer);
    }
    answers.retain(|_, answers| answers.len() < 2);
    // A few seeds cannot give each request two answers.
    assert!(
        answers.is_empty() || named.is_some(),
        "the ACLs never matter to {answers:?}"
    );
}

#[test]
#[ignore = "some minutes: tests/long acls"]
fn long_acls_that_allow_everyone() {
    compare(true, &named_seeds().unwrap_or(2000..4000));
}

/// Returns the seeds given to `tests/long acls --seeds A..B`.
fn named_seeds() -> Option<Range<u64>> {
    let named = std::env::var("LOGFERRY_TEST_SEEDS").ok()?;
    let (from, to) = named.split_once("..").unwrap();
    Some(from.parse().unwrap()..to.parse().unwrap())
}

/// Asserts that both brokers give the same verdicts, and returns them.
fn compare(everyone: bool, seeds: &Range<u64>) -> Vec<Verdict> {
    let (ours, kafka) = (Secured::ours(everyone), Secured::apache_kafka(everyone));
    let (seen, expected) = thread::scope(|scope| {
        let seen = scope.spawn(|| verdicts(&ours, &kafka, seeds));
        let expected = verdicts(&kafka, &ours, seeds);
        (seen.join().unwrap(), expected)
    });
    let mut differences: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (seen, expected) in seen.iter().zip(&expected) {
        let Verdict {
            seed,
            request,
            answer,
            circumstances,
        } = expected;
        assert!(!answer.starts_with("failed"), "Apache Kafka: {expected:?}");
        if seen.answer != *answer {
            differences.entry(request).or_default().push(format!(
                "  seed {seed}: {circumstances}\n    Apache Kafka: {answer}\n    ours:         {}",
                seen.answer
            ));
        }
    }
    let show = |(request, cases): (&&str, &Vec<String>)| {
        let shown = cases[..cases.len().min(SHOWN)].join("\n");
        format!("{request} differs in {} cases:\n{shown}\n", cases.len())
    };
    let report: String = differences.iter().map(show).collect();
    assert!(
        report.is_empty(),
        "everyone: {everyone}\n{report}\n{}",
        ours.log()
    );
    let refused = |it: &&Verdict| it.answer.contains("AUTHORIZATION_FAILED");
    eprintln!(
        "seeds {seeds:?}, everyone: {everyone}: {} equal verdicts, of which {} are refusals",
        expected.len(),
        expected.iter().filter(refused).count()
    );
    expected
}

/// Runs the cases on `broker`, in the versions that `other` speaks too.
fn verdicts(broker: &Secured, other: &Secured, seeds: &Range<u64>) -> Vec<Verdict> {
    let (from, to) = (seeds.start.to_string(), seeds.end.to_string());
    let arguments = [REQUESTS, &from, &to, &broker.address, &other.address];
    let printed = program("AclCases", &arguments);
    let printed = printed.unwrap_or_else(|error| panic!("{error}\n{}", broker.log()));
    let parse = |line: &str| {
        let fields: Vec<String> = line.split('\t').map(str::to_owned).collect();
        let [seed, request, answer, circumstances] = fields.try_into().unwrap();
        Verdict {
            seed,
            request,
            answer,
            circumstances,
        }
    };
    let verdicts: Vec<Verdict> = printed.lines().map(parse).collect();
    // Each case has a request and two filters.
    assert_eq!(verdicts.len(), 3 * seeds.clone().count());
    verdicts
}
