//! The fuzz targets. Each module's `run` panics if an input reveals a fault.
//!
//! `tests/fuzz/run` fuzzes them, and this crate's tests replay their corpora.

#[cfg(feature = "large")]
pub mod avro;
pub mod batches;
#[cfg(feature = "large")]
pub mod groups;
#[cfg(feature = "large")]
pub mod json;
pub mod logs;
pub mod messages;
#[cfg(feature = "large")]
pub mod protobuf;
#[cfg(feature = "large")]
pub mod requests;

#[cfg(all(test, feature = "large"))]
mod corpora {
    use std::fs;
    use std::panic::catch_unwind;
    use std::path::Path;
    use std::process::Command;

    /// Runs a target on its seeds, and on the inputs that campaigns have found.
    fn replay(name: &str, run: fn(&[u8])) {
        let (seeds, found) = (Path::new("corpus").join(name), tempfile::tempdir().unwrap());
        let mut unpack = Command::new("tar");
        unpack
            .arg("-xzf")
            .arg(seeds.with_extension("tar.gz"))
            .arg("-C")
            .arg(found.path());
        assert!(unpack.status().unwrap().success());
        for directory in [&seeds, found.path()] {
            let mut files: Vec<_> = fs::read_dir(directory)
                .unwrap()
                .map(|file| file.unwrap().path())
                .collect();
            files.sort();
            assert!(!files.is_empty(), "{name} has an empty corpus");
            for file in files {
                let input = fs::read(&file).unwrap();
                assert!(catch_unwind(|| run(&input)).is_ok(), "{}", file.display());
            }
        }
    }

    macro_rules! replays {
        ($($name:ident)+) => {$(
            #[test]
            fn $name() {
                replay(stringify!($name), crate::$name::run);
            }
        )+};
    }

    replays!(avro batches groups json logs messages protobuf requests);
}
