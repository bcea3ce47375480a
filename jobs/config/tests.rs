use super::*;

fn refused(text: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("broker.toml");
    std::fs::write(&file, text).unwrap();
    let failure = read_broker_process(Some(&file), BrokerFlags::default()).unwrap_err();
    assert_eq!(failure.exit().code(), 2);
    let folder = format!("{}/", folder.path().display());
    failure.report().replace(&folder, "")
}

#[test]
fn all_mistakes_are_reported_at_once_with_file_and_key() {
    let message = refused(
        r#"
        [broker]
        listn = "0.0.0.0:9092"
        retention_age = "168"
        segment_bytes = "1Gigs"
        node_id = -1
        num_partitions = 0
        auto_create_topics = "yes"
        protocol = "tls"
        [broker.groups]
        max_member = 3
        [[broker.listeners]]
        listen = "127.0.0.1:9093"
        "#,
    );
    let lines: Vec<&str> = message.lines().collect();
    assert_eq!(
        lines[0],
        "error: the configuration of the broker is not valid"
    );
    for line in [
        "broker.toml: broker.listn: unknown key; did you mean `listen`?",
        "broker.toml: broker.retention_age: `168` is not a duration: write it as \"168h\", \"10m\" or \"90s\" \
         (units: w, d, h, m, s, ms)",
        "broker.toml: broker.segment_bytes: `1Gigs` is not a size: write a number of bytes, or text such as \
         \"1GiB\" or \"64MiB\"",
        "broker.toml: broker.node_id: -1 is below 0",
        "broker.toml: broker.num_partitions: 0 is below 1",
        "broker.toml: broker.auto_create_topics: the value is the text \"yes\", but it must be true or false, without quotes",
        "broker.toml: broker.protocol: `tls` is not one of plaintext, ssl, sasl_plaintext, sasl_ssl",
        "broker.toml: broker.groups.max_member: unknown key; did you mean `max_members`?",
        "broker.toml: broker.listeners[0]: `name` is missing",
    ] {
        let line = format!("caused by: {line}");
        assert!(lines.contains(&line.as_str()), "{line}\nin\n{message}");
    }
    assert_eq!(lines.len(), 11, "{message}");
    assert!(lines[10].starts_with("try: "), "{message}");
}

#[test]
fn an_invalid_toml_line_is_named_and_not_shown() {
    let message = refused("[broker.sasl]\nusers = {alice = \"s3cr3t\n");
    assert!(
        message.contains("broker.toml: TOML parse error at line 2"),
        "{message}"
    );
    assert!(
        !message.contains("s3cr3t") && !message.contains('|'),
        "{message}"
    );
}

#[test]
fn a_mistake_is_not_reported_a_second_time_by_the_default_in_its_place() {
    let message =
        refused("[broker]\nmax_request_bytes = \"10Megs\"\nrequest_bytes_in_flight = \"50MiB\"\n");
    assert_eq!(message.matches("caused by").count(), 1, "{message}");
}

#[test]
fn a_key_that_is_left_out_as_wrong_is_not_reported_as_missing() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("mirror.toml");
    let text = "[target]\nbrokers = \"a:1\"\n[[mirror]]\nbrokers = [\"b:1\"]\ntopics = [\"x\"]\n";
    std::fs::write(&file, text).unwrap();
    let message = read_mirror_process(&file).unwrap_err().report();
    assert_eq!(message.matches("caused by").count(), 1, "{message}");
    assert!(
        message.contains("target.brokers: the value is text"),
        "{message}"
    );
}

#[test]
fn a_misplaced_key_is_reported_with_its_proper_table() {
    let message = refused("data_dir = \"x\"\n");
    let line =
        "caused by: broker.toml: data_dir: unknown key here; does it belong under `[broker]`?";
    assert!(message.contains(line), "{message}");
    let message = refused("[broker]\nlog_dirs = \"x\"\n");
    assert!(
        message.contains("broker.log_dirs: unknown key\n"),
        "{message}"
    );
}

#[test]
fn invalid_toml_is_reported_with_file_and_line() {
    let message = refused("[broker]\nlisten = \n");
    assert!(
        message.contains("caused by: broker.toml: ") && message.contains("line 2"),
        "{message}"
    );
}

#[test]
fn flags_go_first_and_are_named() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("broker.toml");
    std::fs::write(&file, "[broker]\nlisten = \"a:1\"\ndata_dir = \"there\"\n").unwrap();
    let flags = |listen: &str| BrokerFlags {
        data_dir: Some(PathBuf::from("here")),
        listen: Some(listen.to_owned()),
    };
    let config = read_broker_process(Some(&file), flags("b:2")).unwrap();
    assert_eq!(config.broker.listen, "b:2");
    assert_eq!(config.broker.data_dir, PathBuf::from("here"));
    let message = read_broker_process(Some(&file), flags("nowhere"))
        .unwrap_err()
        .report();
    assert!(
        message.contains("caused by: --listen: `nowhere` is not host:port"),
        "{message}"
    );
}

#[test]
fn kafkas_spelling_of_a_protocol_is_taken() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("broker.toml");
    let text = "[broker]\nprotocol = \"SASL_Plaintext\"\n[broker.sasl.users]\na = \"b\"\n\
                [[broker.listeners]]\nname = \"L\"\nlisten = \"127.0.0.1:0\"\nprotocol = \"PLAINTEXT\"\n";
    std::fs::write(&file, text).unwrap();
    let config = read_broker_process(Some(&file), BrokerFlags::default()).unwrap();
    assert_eq!(config.broker.protocol.name(), "SASL_PLAINTEXT");
    assert_eq!(config.broker.listeners[0].protocol.name(), "PLAINTEXT");
}

#[test]
fn a_file_that_cannot_be_read_is_reported_with_cause_and_remedy() {
    let folder = tempfile::tempdir().unwrap();
    let message = read_broker_process(Some(folder.path()), BrokerFlags::default())
        .unwrap_err()
        .report();
    assert!(
        message.contains("Is a directory") && message.contains("try: name the file in it"),
        "{message}"
    );
    let missing = folder.path().join("none.toml");
    let message = read_job_file(&missing).unwrap_err().report();
    let expected = format!(
        "error: cannot read the configuration file {}\ncaused by: No such file or directory (os error 2)\n\
         try: correct the path, or create the file\n",
        missing.display()
    );
    assert_eq!(message, expected);
}

#[test]
fn a_job_files_mistakes_are_reported_together() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("job.toml");
    let text = "[source]\nbrokers = []\ntopics = [\"a\"]\nretry_deadline = \"60\"\nstrat = \"latest\"\n\
                [output]\ndataset = \"\"\n";
    std::fs::write(&file, text).unwrap();
    let message = read_job_file(&file).unwrap_err().report();
    for line in [
        "error: the configuration of the job is not valid\n",
        "job.toml: source.strat: unknown key; did you mean `start`?",
        "job.toml: source.retry_deadline: `60` is not a duration",
        "job.toml: `source.brokers` is empty",
        "job.toml: `output.dataset` is empty",
    ] {
        assert!(message.contains(line), "{line}\nin\n{message}");
    }
}

#[test]
fn a_secret_is_not_shown() {
    let message = refused("[broker.sasl]\nusers = \"alice=hunter2\"\nmechanisms = \"hunter2\"\n");
    assert!(
        message.contains("broker.sasl.users: must be a table"),
        "{message}"
    );
    assert!(!message.contains("hunter2"), "{message}");
}

#[test]
fn mirrors_are_tables_of_their_own_and_their_mistakes_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("broker.toml");
    let read = |text: &str| {
        std::fs::write(&file, text).unwrap();
        read_broker_process(Some(&file), BrokerFlags::default())
    };
    let two = "[[mirror]]\nbrokers = ['a:1']\ntopics = ['*']\n[[mirror]]\nbrokers = ['b:2']\ntopics = ['x']\nexclude = ['x.y']\n";
    let config = read(two).unwrap();
    assert_eq!(config.mirror.len(), 2);
    assert!(config.mirror[0].follow_log_start);
    let table = |brokers: &str, more: &str| format!("[[mirror]]\nbrokers = [{brokers}]\n{more}\n");
    let good = table("'a:1'", "topics = ['x', 'z*']");
    for (text, named) in [
        (
            table("", "topics = ['x']"),
            "broker.toml: mirror[0].brokers: ",
        ),
        (
            table("'a'", "topics = ['x']"),
            "host:port (in the table of a)",
        ),
        (
            table("'a:1'", "topics = []"),
            "mirror[0].topics: is empty; name a topic",
        ),
        (table("'a:1'", "topics = ['a/b']"), "`a/b`"),
        (
            table("'a:1'", "topics = ['x']\ntopic = 'y'"),
            "mirror[0].topic: unknown key",
        ),
        (
            table("'a:1'", "topics = ['x']\nstart = 'now'"),
            "mirror[0].start: ",
        ),
        (
            table("'a:1'", "topics = ['x']\nstart = 'group:g'"),
            "is a consumer group",
        ),
        (
            format!("{good}{}", table("'b:2', 'c:3'", "topics = ['a/b']")),
            "mirror[1].topics: `a/b` is not a valid topic pattern; a pattern is a topic name in which `*` matches any characters and `?` matches one \
             (in the table of b:2, c:3)",
        ),
        (
            format!("{good}{}", table("'b:2'", "topics = ['y', 'x']")),
            "mirror[1].topics: `x` is in mirror[0] (a:1) and in mirror[1] (b:2); a topic is copied from one source only",
        ),
    ] {
        let report = read(&text).unwrap_err().report();
        assert!(report.contains(named), "{text}: {named}\n{report}");
    }
    for more in ["topics = ['y', 'z*']", "topics = ['x']\nexclude = ['x']"] {
        let both = format!("{good}{}", table("'b:2'", more));
        assert!(read(&both).is_ok(), "{more}");
    }
    let start = table("'a:1'", "topics = ['x']\nstart = '2026-11-01T00:00:00Z'");
    assert!(read(&start).is_ok());
}

#[test]
fn sizes_mean_the_same_in_every_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("any.toml");
    for (size, bytes) in [
        ("'512m'", 512 << 20),
        ("'1G'", 1 << 30),
        ("'1GB'", 1_000_000_000),
        ("99999999", 99_999_999),
    ] {
        let source = "brokers = ['a:1']\ntopics = ['x']";
        let text = format!(
            "[broker]\nsegment_bytes = {size}\n[[mirror]]\n{source}\nmax_bytes_per_second = {size}"
        );
        std::fs::write(&file, text).unwrap();
        let config = read_broker_process(Some(&file), BrokerFlags::default()).unwrap();
        let text = format!(
            "[source]\n{source}\n[output]\ndataset = '/d'\n[engine]\nmemory = {size}\nprefetch_bytes = {size}"
        );
        std::fs::write(&file, text).unwrap();
        let engine = read_job_file(&file).unwrap().engine;
        let read = [
            config.broker.segment_bytes,
            config.mirror[0].max_bytes_per_second.unwrap(),
            engine.memory,
            engine.prefetch_bytes.unwrap(),
        ];
        assert_eq!(read, [bytesize::ByteSize(bytes); 4], "{size}");
    }
}

#[test]
fn the_largest_round_sizes_of_a_broker_are_accepted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        "[broker]\nsegment_bytes = '2G'\nfetch_max_bytes = '1G'\nfetch_bytes_in_flight = '1G'",
    )
    .unwrap();
    let config = read_broker_process(Some(file.path()), BrokerFlags::default()).unwrap();
    assert_eq!(config.broker.segment_bytes.0, (1 << 31) - 1);
}
