use std::fs;

use tempfile::TempDir;

use super::*;

const ENVIRONMENT: [(&str, &str); 4] = [
    ("SITE_SET", "from-env"),
    ("SITE_EMPTY", ""),
    ("HADOOP_OPTS", "-Xss1m -Dsite.option=first -Duser.name=ada"),
    ("HADOOP_CLIENT_OPTS", "-Dsite.option=second"),
];

fn set(properties: &[(&str, &str)]) -> String {
    let one = |(name, value): &(&str, &str)| {
        format!("<property><name>{name}</name><value>{value}</value></property>\n")
    };
    properties.iter().map(one).collect()
}

fn set_final(properties: &[(&str, &str)]) -> String {
    set(properties).replace("</property>", "<final>true</final></property>")
}

/// A directory with files that hold these elements; `DIR` in them stands for its path.
fn directory(files: &[(&str, &str)]) -> TempDir {
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join("sub")).unwrap();
    for (name, body) in files {
        let body = body.replace("DIR", dir.path().to_str().unwrap());
        let xml = format!(
            "<?xml version='1.0'?>\n<?xml-stylesheet type='text/xsl' href='configuration.xsl'?>\n\
             <configuration xmlns:xi='http://www.w3.org/2001/XInclude'>{body}</configuration>"
        );
        fs::write(dir.path().join(name), xml).unwrap();
    }
    dir
}

fn spellings() -> TempDir {
    let core = set(&[
        ("\n  padded.name ", "\n\t padded value \n"),
        ("comment.inside", "nn1,<!-- nn2, -->nn3"),
        ("comment.first", "<!-- old -->new"),
        ("cdata", "a<![CDATA[<&>]]>&amp;&#98;"),
        ("blank", " "),
        ("empty", ""),
        ("list.blanks", "nn1, nn2 ,nn3"),
        ("list.lines", "\n nn1\n nn2,\n nn3,\n"),
        ("umask.octal", " 0027 "),
        ("umask.symbols", "u=rwx,g=rx,o="),
        ("umask.classes", "a=rx, ug+rwx"),
        ("umask.minus", "=rwx,o-w"),
    ]);
    let hdfs = "<property name='short' value='form'/><property name='short.empty' value=''/>\
        <property><value>first</value><description>d</description><name>order</name></property>\
        <property><name>twice</name><value>1</value><value>2</value></property>\
        <property><value>nameless</value></property>\
        <configuration><property name='nested' value='1'/></configuration>";
    directory(&[("core-site.xml", &core), ("hdfs-site.xml", hdfs)])
}

fn precedence() -> TempDir {
    let core = set(&[
        ("later", "1"),
        ("emptied", "1"),
        ("fs.defaultFS", "hdfs://new"),
    ]) + &set(&[("dfs.umaskmode", "077"), ("dfs.socket.timeout", "1")])
        + &set_final(&[
            ("fixed", "1"),
            ("fixed.empty", ""),
            ("dfs.block.size", "1m"),
        ])
        + "<property name='fixed.short' value='1' final='true'/>\
           <property><name>loose</name><value>1</value><final> true </final></property>";
    let hdfs = set(&[
        ("later", "2"),
        ("emptied", ""),
        ("fs.default.name", "hdfs://old"),
    ]) + &set(&[("dfs.client.socket-timeout", "2"), ("dfs.blocksize", "2m")])
        + &set(&[("fixed.empty", "2"), ("fixed.short", "2"), ("loose", "2")])
        + &set_final(&[("fixed", "2")]);
    directory(&[("core-site.xml", &core), ("hdfs-site.xml", &hdfs)])
}

fn variables() -> TempDir {
    let core = set(&[
        ("fs.defaultFS", "hdfs://${host}:${port}"),
        ("by.old.name", "${fs.default.name}/x"),
        ("inner", "${of.${host}}"),
        ("padded", "[${with.blanks}]"),
        ("unknown", "${host} ${nobody} ${port}"),
        ("itself", "${host}${itself}"),
        ("no.variables", "$host ${} ${a b} $${port} ${open"),
        (
            "set",
            "${env.SITE_SET} ${env.SITE_SET:-d} ${env.SITE_SET-d}",
        ),
        (
            "empty",
            "[${env.SITE_EMPTY}] ${env.SITE_EMPTY:-d} [${env.SITE_EMPTY-d}]",
        ),
        (
            "unset",
            "${env.SITE_UNSET:-a-b:1} ${env.SITE_UNSET-${port}} ${env.SITE_UNSET}",
        ),
        ("java", "${site.option} ${user.name}"),
        ("many", &"${port}".repeat(19)),
    ]);
    let hdfs = set(&[
        ("host", "nn"),
        ("port", "8020"),
        ("of.nn", "found"),
        ("with.blanks", " x "),
        ("site.option", "file"),
    ]);
    directory(&[("core-site.xml", &core), ("hdfs-site.xml", &hdfs)])
}

fn includes() -> TempDir {
    let core = "<property name='before' value='core'/><xi:include href='sub/a.xml'/>\
        <property name='after' value='core'/>\
        <xi:include href='no.xml'><xi:fallback><property name='used' value='1'/></xi:fallback></xi:include>\
        <xi:include href='no.xml'><xi:fallback/></xi:include>\
        <xi:include href='DIR/c.xml'><xi:fallback><property name='unused' value='1'/></xi:fallback></xi:include>\
        <xi:include href='file://DIR/d.xml'/>";
    let first = set(&[("before", "a"), ("after", "a")]) + "<xi:include href='b.xml'/>";
    directory(&[
        ("core-site.xml", core),
        ("sub/a.xml", &first),
        ("sub/b.xml", &set(&[("b", "beside the including file")])),
        ("b.xml", &set(&[("b", "in the directory")])),
        ("c.xml", &set(&[("absolute", "1")])),
        ("d.xml", &set(&[("url", "1")])),
    ])
}

fn entities_and_encodings() -> TempDir {
    let dir = directory(&[]);
    let core = "\u{feff}<!DOCTYPE configuration [<!ENTITY host 'nn'><!ENTITY more SYSTEM 'sub/more.xml'>]>\
        <configuration><property name='host' value='&host;'/>&more;</configuration>";
    let hdfs = b"<?xml version='1.0' encoding='ISO-8859-1'?>\
        <configuration><!-- J\xfcrgen --><property name='latin' value='1'/></configuration>";
    fs::write(dir.path().join("core-site.xml"), core).unwrap();
    fs::write(dir.path().join("hdfs-site.xml"), hdfs).unwrap();
    fs::write(
        dir.path().join("sub/more.xml"),
        set(&[("a", "1"), ("b", "2")]),
    )
    .unwrap();
    dir
}

/// Parses the directory into the form that `ReadSite.java` prints for Hadoop.
fn ours(dir: &Path) -> BTreeMap<String, String> {
    let environment = Environment(ENVIRONMENT.map(|(k, v)| (k.into(), v.into())).into());
    let Ok(site) = Site::read(dir, &environment) else {
        return [("refused".to_owned(), String::new())].into();
    };
    let printed = site.iter().map(|(key, value)| {
        let value = match key.split_once('.') {
            Some(("list", _)) => items(value).collect::<Vec<_>>().join("|"),
            Some(("umask", _)) => format!("{:o}", umask(value).unwrap()),
            _ => value.replace('\n', "\\n"),
        };
        (key.clone(), value)
    });
    printed.collect()
}

#[test]
fn every_value_is_the_one_that_hadoop_reads() {
    let good = [
        spellings(),
        precedence(),
        variables(),
        includes(),
        entities_and_encodings(),
    ];
    let bad = ["<xi:include href='no.xml'/>", "<property>", "&unknown;"]
        .map(|body| directory(&[("core-site.xml", body)]));
    let dirs: Vec<_> = good.iter().chain(&bad).map(TempDir::path).collect();
    let hadoop = test_support::read_hadoop_sites(&dirs, &ENVIRONMENT).unwrap();
    let expected: Vec<_> = dirs
        .iter()
        .map(|dir| hadoop[dir.to_str().unwrap()].clone())
        .collect();
    let found: Vec<_> = dirs.iter().map(|dir| ours(dir)).collect();
    assert_eq!(found, expected);
    let refused = found.iter().filter(|site| site.contains_key("refused"));
    assert_eq!(refused.count(), bad.len());
    let renamed = deprecated::RENAMED
        .iter()
        .map(|&(old, new)| (old.to_owned(), new.to_owned()));
    assert_eq!(renamed.collect::<BTreeMap<_, _>>(), hadoop["deprecated"]);
}

#[test]
fn an_include_that_cannot_be_followed_is_named() {
    for (href, said) in [
        ("no.xml", "no.xml, which does not exist"),
        ("core-site.xml", "includes itself"),
        ("http://conf.invalid/a.xml", "only local files"),
    ] {
        let dir = directory(&[("core-site.xml", &format!("<xi:include href='{href}'/>"))]);
        let error = Site::read(dir.path(), &Environment::default())
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("core-site.xml") && error.contains(said),
            "{error}"
        );
    }
}

#[test]
fn a_circle_of_variables_spoils_no_other_key() {
    let dir = directory(&[(
        "core-site.xml",
        &set(&[("a", "${b}"), ("b", "x${a}"), ("c", "1")]),
    )]);
    let site = Site::read(dir.path(), &Environment::default()).unwrap();
    assert_eq!((site.get("a"), site.get("c")), (Some("${b}"), Some("1")));
}
