//! The principal of a certificate, compared with Java's.

use std::fmt::Write as _;
use std::path::Path;

use test_support::{compile_java_strictly, older_java};

use crate::cluster::printed;
use crate::write;

const UTF8: u8 = 0x0c;
const PRINTABLE: u8 = 0x13;
const TELETEX: u8 = 0x14;
const IA5: u8 = 0x16;
const BMP: u8 = 0x1e;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;

/// CN, surname, serial number, C, L, ST, street, O, OU, title, postal code, e-mail address, UID, DC and a private one.
const ATTRIBUTES: [&[u8]; 15] = [
    b"\x55\x04\x03",
    b"\x55\x04\x04",
    b"\x55\x04\x05",
    b"\x55\x04\x06",
    b"\x55\x04\x07",
    b"\x55\x04\x08",
    b"\x55\x04\x09",
    b"\x55\x04\x0a",
    b"\x55\x04\x0b",
    b"\x55\x04\x0c",
    b"\x55\x04\x11",
    b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x01",
    b"\x09\x92\x26\x89\x93\xf2\x2c\x64\x01\x01",
    b"\x09\x92\x26\x89\x93\xf2\x2c\x64\x01\x19",
    b"\x2b\x06\x01\x04\x01\x82\x37\x3c\x02\x01\x03",
];
const PIECES: [&str; 22] = [
    "kafka",
    "Example Inc.",
    "a@example.com",
    " ",
    "  ",
    ",",
    "=",
    "+",
    "<",
    ">",
    "#",
    ";",
    "\"",
    "\\",
    "/",
    "*",
    "\r",
    "\n",
    "\0",
    "ü",
    "東京",
    "😀",
];

fn encoded(tag: u8, value: &[u8]) -> Vec<u8> {
    let [high, low] = u16::try_from(value.len()).unwrap().to_be_bytes();
    let length: &[u8] = match value.len() {
        0..128 => &[low],
        128..256 => &[0x81, low],
        _ => &[0x82, high, low],
    };
    [&[tag], length, value].concat()
}

/// A linear congruential generator.
struct Choices(usize);

impl Choices {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 33) % limit
    }

    fn attribute(&mut self) -> Vec<u8> {
        let text: String = (0..self.below(5))
            .map(|_| PIECES[self.below(PIECES.len())])
            .collect();
        let value = match [UTF8, UTF8, UTF8, PRINTABLE, IA5, TELETEX, BMP][self.below(7)] {
            UTF8 => encoded(UTF8, text.as_bytes()),
            BMP => encoded(
                BMP,
                &Vec::from_iter(text.encode_utf16().flat_map(u16::to_be_bytes)),
            ),
            TELETEX => encoded(
                TELETEX,
                &Vec::from_iter(text.chars().filter_map(|one| u8::try_from(one).ok())),
            ),
            tag => encoded(tag, &Vec::from_iter(text.bytes().filter(u8::is_ascii))),
        };
        let id = encoded(0x06, ATTRIBUTES[self.below(ATTRIBUTES.len())]);
        encoded(SEQUENCE, &[id, value].concat())
    }

    fn name(&mut self) -> Vec<u8> {
        let mut parts = Vec::new();
        for _ in 0..=self.below(5) {
            let values = [1, 1, 1, 2, 3][self.below(5)];
            let mut attributes = Vec::from_iter((0..values).map(|_| self.attribute()));
            attributes.sort();
            parts.extend(encoded(SET, &attributes.concat()));
        }
        encoded(SEQUENCE, &parts)
    }
}

/// Returns the outline of a certificate, in which only the subject has content.
fn certificate_of(subject: &[u8]) -> Vec<u8> {
    let empty = encoded(SEQUENCE, &[]);
    let signed = encoded(SEQUENCE, &[&empty.repeat(4), subject, &empty].concat());
    encoded(SEQUENCE, &[signed, empty.repeat(2)].concat())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}

#[test]
fn five_hundred_subjects_are_spelled_as_java_spells_them() {
    let dir = tempfile::tempdir().unwrap();
    let mut choices = Choices(1);
    let names = Vec::from_iter((0..500).map(|_| choices.name()));
    let file = write(
        dir.path(),
        "names",
        Vec::from_iter(names.iter().map(|name| hex(name))).join("\n"),
    );

    let source = Path::new(super::SOURCES).join("Subjects.java");
    compile_java_strictly(&source, dir.path()).unwrap();

    // Stored ACLs have the principals of Java 17. Java 25 refuses some of these names.
    let output = older_java(256, "")
        .arg(&source)
        .arg(&file)
        .output()
        .unwrap();
    let of_java = printed(&output);
    assert_eq!(of_java.lines().count(), names.len(), "{output:?}");

    for (name, expected) in names.iter().zip(of_java.lines()) {
        let ours = broker_credentials::subject_spellings(&certificate_of(name)).remove(0);
        assert_eq!(hex(ours.as_bytes()), expected, "{ours:?}");
    }
}
