//! `logferry subjects`

use serde_json::json;

use super::{Node, advice, has, printed, register, registry};
use crate::{ends, write};

#[test]
fn subjects_are_listed_shown_and_checked_without_a_change() {
    let node = Node::start("");
    let (_registry, address) = registry(&node);
    let at = |line: &str| format!("{line} --registry http://{address}");
    for schema in ["int", "long"] {
        write(node.dir.path(), schema, format!("\"{schema}\""));
        register(&address, "a%2Fb", &format!("\"{schema}\""));
    }
    let shown =
        "subject a/b: versions [1, 2], compatibility BACKWARD\nversion 1: id 1, AVRO\n\"int\"\n";
    assert_eq!(node.ok(&at("subjects show a/b --schema-version 1")), shown);
    has(
        &printed(&node.run(&at("subjects check a/b int")), 65),
        "int is not compatible with a/b\n  ",
    );
    node.ok(&at("subjects check a/b int --schema-version 1"));
    assert_eq!(
        node.json(&at("subjects check a/b long"))["is_compatible"],
        true
    );
    assert_eq!(
        node.json(&at("subjects show a/b"))["versions"],
        json!([1, 2])
    );

    let said = ends(
        &node.run(&at("subjects check typo int")),
        2,
        &["does not have it"],
    );
    assert_eq!(node.ok(&at(advice(&said))), "a/b\n");
    register(&address, ":.:..", "\"int\"");
    assert_eq!(node.json(&at("subjects show .."))["versions"], json!([1]));
    ends(
        &node.run(&at("subjects show a/b --schema-version 3")),
        2,
        &["only [1, 2]"],
    );
    ends(
        &node.run(&at("subjects check a/b broker.toml")),
        2,
        &["correct the schema"],
    );
    ends(
        &node.run(&at("subjects check a/b absent")),
        2,
        &["cannot read absent"],
    );
    ends(&node.run("subjects"), 2, &["add --registry"]);
}
