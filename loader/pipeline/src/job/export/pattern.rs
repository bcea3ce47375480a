//! The directories of an export below its root.

use jiff::Timestamp;
use jiff::tz::Offset;

use crate::partitioner::DEFAULT_PARTITION;

const HOUR: &str = "{hour}";
const PARTS: [&str; 4] = ["{year}", "{month}", "{day}", HOUR];

/// A relative path such as `dt={year}-{month}-{day}/hour={hour}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TimePattern(String);

fn has_time(level: &str) -> bool {
    PARTS.iter().any(|part| level.contains(part))
}

impl TimePattern {
    pub(crate) const HOUR_MS: i64 = 3_600_000;
    pub(crate) const DAY_MS: i64 = 24 * Self::HOUR_MS;

    /// Splits a path before its first level with a time. The error is a phrase to put after `export.path`.
    pub(super) fn split(path: &str) -> Result<(&str, Self), String> {
        if !PARTS
            .iter()
            .all(|part| *part == HOUR || path.contains(part))
        {
            return Err(
                "must contain {year}, {month} and {day}, and for hourly directories {hour}, as in \
                        \"hdfs:///data/events/dt={year}-{month}-{day}/hour={hour}\""
                    .to_owned(),
            );
        }

        let first = PARTS.iter().filter_map(|part| path.find(part)).min();
        let before = first
            .and_then(|first| path.get(..first))
            .unwrap_or_default();
        let root = before.rsplit_once('/').map_or("", |(root, _)| root);
        let pattern = path.get(root.len()..).unwrap_or_default().trim_matches('/');
        if root.is_empty() || root.ends_with([':', '/']) {
            return Err("needs a directory above its time".to_owned());
        }

        let rest = PARTS
            .iter()
            .fold(pattern.to_owned(), |rest, part| rest.replace(part, "0"));
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "=-_./".contains(c);
        if let Some(at) = rest.find(|c| !is_plain(c)) {
            let from_there = rest.get(at..).unwrap_or_default();
            let other = match from_there
                .split_once('}')
                .filter(|_| from_there.starts_with('{'))
            {
                Some((name, _)) => format!("{name}}}"),
                None => from_there.chars().take(1).collect(),
            };
            return Err(format!(
                "has `{other}` in `{pattern}`, which may have only letters, digits, `=-_./`, {}",
                PARTS.join(", ")
            ));
        }
        if rest
            .split('/')
            .any(|level| level.is_empty() || level.starts_with(['.', '_']))
        {
            return Err(format!(
                "has a directory in `{pattern}` that is empty, or that readers skip because it begins with `.` or `_`"
            ));
        }
        Ok((root, Self(pattern.to_owned())))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn is_hourly(&self) -> bool {
        self.0.contains(HOUR)
    }

    /// The span of one directory on the clock, in milliseconds.
    pub(crate) fn span_ms(&self) -> i64 {
        if self.is_hourly() {
            Self::HOUR_MS
        } else {
            Self::DAY_MS
        }
    }

    /// Returns the directory for a reading of the clock, in milliseconds since 1970, or for the rows without a time.
    pub(crate) fn directory(&self, clock_ms: Option<i64>) -> String {
        let time = clock_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let Some(time) = time.map(|time| Offset::UTC.to_datetime(time)) else {
            let default = |level: &str| match level.split_once('=') {
                _ if !has_time(level) => level.to_owned(),
                Some((key, _)) if !has_time(key) => format!("{key}={DEFAULT_PARTITION}"),
                _ => DEFAULT_PARTITION.to_owned(),
            };
            return Vec::from_iter(self.0.split('/').map(default)).join("/");
        };

        let values = ["%Y", "%m", "%d", "%H"].map(|format| time.strftime(format).to_string());
        PARTS
            .iter()
            .zip(values)
            .fold(self.0.clone(), |path, (part, value)| {
                path.replace(part, &value)
            })
    }

    /// Returns the partition key of each level, or `None` for a level that is none. A level such as `{year}` is its own key.
    pub(crate) fn keys(&self) -> Result<Vec<Option<String>>, String> {
        let key = |level: &str| match level.split_once('=') {
            Some((key, _)) if !has_time(key) => Ok(Some(key.to_lowercase())),
            _ if PARTS.contains(&level) => Ok(Some(level.trim_matches(['{', '}']).to_owned())),
            _ if !has_time(level) => Ok(None),
            _ => Err(format!(
                "has no name for the partition key of `{level}`; write it as `dt={level}`, or remove `[export.hive]`"
            )),
        };
        self.0.split('/').map(key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-11-03 at 05:00.
    const CLOCK_MS: i64 = 1_793_682_000_000;

    #[test]
    fn the_root_ends_before_the_first_level_with_a_time() {
        for (path, root, directory, keys) in [
            (
                "hdfs:///d/{topic}/dt={year}-{month}-{day}/hour={hour}/",
                "hdfs:///d/{topic}",
                "dt=2026-11-03/hour=05",
                "dt hour",
            ),
            (
                "/camus/hourly/{year}/{month}/{day}/{hour}",
                "/camus/hourly",
                "2026/11/03/05",
                "year month day hour",
            ),
            (
                "d/Day={day}.{month}.{year}/rows",
                "d",
                "Day=03.11.2026/rows",
                "day",
            ),
        ] {
            let (found, pattern) = TimePattern::split(path).unwrap();
            assert_eq!(
                (found, &*pattern.directory(Some(CLOCK_MS))),
                (root, directory)
            );
            assert_eq!(
                Vec::from_iter(pattern.keys().unwrap().into_iter().flatten()).join(" "),
                keys
            );
        }
    }

    #[test]
    fn rows_without_a_time_get_the_default_partition_on_each_level() {
        let (_, pattern) = TimePattern::split("/d/dt={year}{month}{day}/{hour}/rows").unwrap();
        assert_eq!(
            pattern.directory(None),
            format!("dt={DEFAULT_PARTITION}/{DEFAULT_PARTITION}/rows")
        );
    }

    #[test]
    fn a_path_that_readers_could_not_use_is_refused() {
        for (path, reason) in [
            ("/d/{year}/{month}/{hour}", "must contain"),
            ("hdfs:///{year}/{month}/{day}", "needs a directory"),
            ("{year}/{month}/{day}", "needs a directory"),
            ("/d/{year}/{month}/{day}/{minute}", "has `{minute}`"),
            ("/d/{year}/{month}/{day}/{topic}", "has `{topic}`"),
            ("/d/{year}/../{month}/{day}", "readers skip"),
        ] {
            let refusal = TimePattern::split(path).unwrap_err();
            assert!(refusal.contains(reason), "{path}: {refusal}");
        }
    }
}
