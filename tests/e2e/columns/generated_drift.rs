//! Fields appear, move and change their types at random. Other readers have each value in its column, or the alert is up;
//! and without the topic, one edit and one `convert --reshape` give them all.

use std::fs;
use std::ops::Range;

use serde_json::{Map, Value, json};

use super::drift::is_healthy;
use crate::avro::Governed;
use crate::harness::{Job, assert_success, produce, seeds};
use crate::rng::Rng;
use crate::tables::clients::pyiceberg;

/// The misfits of a field that raise no alert.
const ALERT_RECORDS: usize = 10;
const LOADS: usize = 7;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Spelling {
    Integer,
    WholeFloat,
    Digits,
    Fraction,
}

/// A field by the name that it had first.
#[derive(Debug)]
struct Field {
    name: String,
    spelling: Spelling,
    is_renamed: bool,
    is_nested: bool,
}

impl Field {
    fn new(number: usize) -> Self {
        Self {
            name: format!("f{number}"),
            spelling: Spelling::Integer,
            is_renamed: false,
            is_nested: false,
        }
    }

    const fn has_moved(&self) -> bool {
        self.is_renamed || self.is_nested
    }

    fn key(&self) -> String {
        format!(
            "{}{}",
            self.name,
            if self.has_moved() { "_new" } else { "" }
        )
    }

    /// Returns a number, and its JSON.
    fn value(&self, whole: u64) -> (f64, Value) {
        let number = whole as f64
            + if self.spelling == Spelling::Fraction {
                0.5
            } else {
                0.0
            };
        let json = match self.spelling {
            Spelling::Integer => json!(whole),
            Spelling::Digits => json!(whole.to_string()),
            Spelling::WholeFloat | Spelling::Fraction => json!(number),
        };
        (
            number,
            if self.is_nested {
                json!({"v": json})
            } else {
                json
            },
        )
    }

    const fn scalar(&self) -> &'static str {
        match self.spelling {
            Spelling::Integer => "long",
            Spelling::Digits => "string",
            Spelling::WholeFloat | Spelling::Fraction => "double",
        }
    }

    fn avro(&self) -> Value {
        let nested = json!({"type": "record", "name": self.name, "fields": [{"name": "v", "type": self.scalar()}]});
        json!({"name": self.key(), "type": if self.is_nested { nested } else { self.scalar().into() }})
    }

    fn protobuf(&self, number: usize) -> String {
        let scalar = self.scalar().replace("long", "int64");
        match self.is_nested {
            true => format!(
                "message M{number} {{ {scalar} v = 1; }} M{number} {} = {number};",
                self.key()
            ),
            false => format!("{scalar} {} = {number};", self.key()),
        }
    }

    fn declaration(&self) -> String {
        format!(
            "{{ name = '{0}', aliases = ['{0}_new{1}'], type = 'float64' }},",
            self.name,
            if self.is_nested { ".v" } else { "" }
        )
    }
}

/// The values that one column lacks. The alert counts each cause by itself.
#[derive(Debug, Clone, Copy, Default)]
struct Missing {
    misfits: usize,
    moved: usize,
}

struct Producer {
    world: Governed,
    format: &'static str,
    rng: Rng,
    fields: Vec<Field>,
    /// The value of each field that a record has had, and whether the field had moved by then.
    sent: Vec<Vec<(f64, bool)>>,
}

impl Producer {
    fn change(&mut self) {
        let count = self.fields.len();
        let field = &mut self.fields[usize::try_from(self.rng.below(count as u64)).unwrap()];
        match self.rng.below(6) {
            0 => self.fields.push(Field::new(count)),
            1 => field.is_renamed = true,
            2 => field.is_nested |= !field.is_renamed,
            _ => {
                field.spelling =
                    self.rng
                        .pick(&[Spelling::WholeFloat, Spelling::Digits, Spelling::Fraction]);
            }
        }
    }

    fn send(&mut self, records: usize) {
        let mut lines = Vec::new();
        for _ in 0..records {
            let (numbers, record): (Vec<_>, Map<_, _>) = self
                .fields
                .iter()
                .map(|field| {
                    let (number, json) = field.value(self.rng.below(1_000));
                    ((number, field.has_moved()), (field.key(), json))
                })
                .unzip();
            self.sent.push(numbers);
            lines.push(json!(record).to_string());
        }

        let file = self
            .world
            .broker
            .folder()
            .join(format!("event.{}", self.format));
        let schema = match self.format {
"avsc" => json!({"type": "record", "name": "Event", "fields": Vec::from_iter(self.fields.iter().map(Field::avro))}).to_string(),
_ => format!("syntax = \"proto3\"; message Event {{ {} }}", String::from_iter(self.fields.iter().zip(1..).map(|(field, number)| field.protobuf(number)))), };
        fs::write(&file, schema).unwrap();
        let subject = format!("version-{}", self.sent.len());
        let framing = [
            "--schema",
            file.to_str().unwrap(),
            "--registry",
            &self.world.url(),
            "--subject",
            &subject,
        ];
        assert_success(&produce(
            &self.world.broker.address,
            "t",
            if self.format == "json" { &[] } else { &framing },
            &lines,
        ));
    }

    /// Counts the values that each column lacks. It fails on a wrong one.
    fn missing(&self, job: &Job, is_table: bool) -> Vec<Missing> {
        let names = Vec::from_iter(self.fields.iter().map(|field| field.name.as_str()));
        let rows = match is_table {
            true => pyiceberg(&json!([
                "",
                format!("{}/_iceberg", job.dataset),
                "select",
                names
            ])),
            false => job.select(&names.join(", ")),
        };
        assert_eq!(rows.as_array().unwrap().len(), self.sent.len());
        let mut missing = vec![Missing::default(); names.len()];
        for (row, sent) in rows.as_array().unwrap().iter().zip(&self.sent) {
            for (column, counts) in missing.iter_mut().enumerate() {
                match (row[column].is_null(), sent.get(column)) {
                    (true, Some((_, true))) => counts.moved += 1,
                    (true, Some((_, false))) => counts.misfits += 1,
                    (true, None) => {}
                    (false, sent) => assert_eq!(row[column].as_f64(), sent.map(|sent| sent.0)),
                }
            }
        }
        missing
    }
}

/// Returns true if the alert is up for each cause beyond the limit, and only if some column lacks more than that in all.
fn is_right(is_healthy: bool, missing: &[Missing]) -> bool {
    let mut columns = missing.iter();
    match is_healthy {
        true => columns.all(|lacks| lacks.misfits.max(lacks.moved) <= ALERT_RECORDS),
        false => columns.any(|lacks| lacks.misfits + lacks.moved > ALERT_RECORDS),
    }
}

fn follow_drift(usual: Range<u64>) {
    for seed in seeds(usual) {
        let format = ["json", "avsc", "proto"][usize::try_from(seed % 3).unwrap()];
        let is_table = seed % 2 == 1;
        let mut producer = Producer {
            world: Governed::start(),
            format,
            rng: Rng(seed),
            fields: (0..3).map(Field::new).collect(),
            sent: Vec::new(),
        };
        producer.send(20);
        let url = producer.world.url();
        let mut arguments = vec!["--registry", &url];
        if is_table {
            arguments.push("--iceberg");
        }
        let old = Job::from_init(
            &producer.world.broker.address,
            "t",
            &arguments[if format == "json" { 2 } else { 0 }..],
        );
        old.load().expect(0);

        for _ in 0..LOADS {
            let known = producer.fields.len();
            producer.change();
            // A field counts as always filled only after more rows than the limit.
            let records = if producer.fields.len() > known {
                20
            } else {
                producer.rng.pick(&[4, 8, 30])
            };
            producer.send(records);
            let loaded = old.load();
            assert!(
                matches!(loaded.code, 0 | 76),
                "seed {seed}: {}",
                loaded.stderr
            );
            let missing = producer.missing(&old, is_table);
            assert!(
                is_right(is_healthy(&old), &missing),
                "seed {seed}: {missing:?} of {:?}",
                producer.fields
            );
        }

        assert_success(&producer.world.broker.topics(&["delete", "t"]));
        let new = old.copy();
        let text = fs::read_to_string(&new.file).unwrap();
        let before = text.split_once("[schema]").unwrap().0;
        let after = text.split_once("[grouping]").unwrap().1;
        let columns = String::from_iter(producer.fields.iter().map(Field::declaration));
        fs::write(&new.file, format!("{before}\n[schema]\ncolumns = [{columns}]\nrest_column = '_rest'\n[grouping]{after}")).unwrap();
        let reshaped = new.reshape(&old);
        assert_eq!(
            reshaped.code, 0,
            "seed {seed}: {} {}",
            reshaped.stderr, reshaped.json
        );
        for lacks in producer.missing(&new, is_table) {
            assert_eq!(lacks.misfits + lacks.moved, 0, "seed {seed}");
        }
        new.verify();
    }
}

#[test]
fn every_value_is_in_its_column_or_somebody_is_told() {
    follow_drift(0..2);
}

#[test]
#[ignore = "Fields appear, move and change their types in three formats, and the dataset is then reshaped. \
            Run: tests/long drift"]
fn long_drift() {
    follow_drift(2..200);
}
