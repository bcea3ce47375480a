//! Finds `PostgreSQL`'s partitioned tables. No event names one, but a snapshot has each of its rows twice: in the table,
//! and in one partition. Changes reach only one of the two.

use std::collections::{BTreeMap, BTreeSet};

/// The number of rows below which the samples have all of a snapshot, however its records are spread.
const FULLY_SAMPLED_ROWS: usize = 100;

/// The number of tables that may have a row: a table, and three levels of partitions.
const MAX_LEVELS: usize = 4;

/// The sampled rows of a table's first snapshot.
#[derive(Debug, Default)]
pub struct SnapshotRows {
    table: String,
    position: String,
    /// The hashes of each row together with that position.
    rows: BTreeSet<u64>,
    pub(super) has_changes: bool,
}

impl SnapshotRows {
    pub(super) fn add(&mut self, table: &str, position: &str, row: u64) {
        if self.rows.is_empty() {
            (self.table, self.position) = (table.to_owned(), position.to_owned());
        }
        if self.position == position {
            self.rows.insert(row);
        }
    }

    /// Returns the index of each partitioned table, with those of its partitions.
    #[must_use]
    pub fn partitioned(tables: &[Self]) -> Vec<(usize, Vec<usize>)> {
        let mut rows = Vec::new();
        for (at, table) in tables.iter().enumerate() {
            rows.extend(table.rows.iter().map(|row| (*row, at)));
        }
        rows.sort_unstable();

        // The number of rows that each table shares with each other one.
        let mut shared = BTreeMap::<usize, BTreeMap<usize, usize>>::new();
        let groups = rows.chunk_by(|one, next| one.0 == next.0);
        for same in groups.filter(|same| same.len() <= MAX_LEVELS) {
            for (_, one) in same {
                for (_, other) in same.iter().filter(|(_, other)| other != one) {
                    *shared.entry(*one).or_default().entry(*other).or_default() += 1;
                }
            }
        }

        let overlap = |one: usize, other: usize| {
            one == other || shared.get(&one).is_some_and(|own| own.contains_key(&other))
        };
        let with_partitions = |(at, others): (&usize, &BTreeMap<usize, usize>)| {
            let whole = tables.get(*at)?;
            let inside = Vec::from_iter(others.iter().filter_map(|(other, count)| {
                let part = tables.get(*other)?;
                let is_inside = *count == part.rows.len() || whole.rows.len() >= FULLY_SAMPLED_ROWS;
                (is_inside && !(whole.has_changes && part.has_changes)).then_some((*other, part))
            }));

            // Partitions divide the rows between them, whereas copies have the same ones.
            let is_partition = |(one, part): &&(usize, &Self)| match inside.len() {
                1 => whole.has_only_partition(part),
                _ => inside.iter().any(|(other, _)| !overlap(*one, *other)),
            };
            let parts = Vec::from_iter(inside.iter().filter(is_partition).map(|(one, _)| *one));
            (!parts.is_empty()).then_some((*at, parts))
        };
        shared.iter().filter_map(with_partitions).collect()
    }

    /// Tells a single partition from the original of a copy, whose name does not begin with that of the copy.
    fn has_only_partition(&self, other: &Self) -> bool {
        other.has_changes
            && !self.has_changes
            && other.table != self.table
            && other.table.starts_with(&self.table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes tables such as `orders 1 2`. A name that ends with `*` has changes.
    fn partitioned(tables: &[&str]) -> Vec<(usize, Vec<usize>)> {
        let parse = |text: &&str| {
            let (name, rows) = text.split_once(' ').unwrap();
            let mut table = SnapshotRows {
                has_changes: name.ends_with('*'),
                ..SnapshotRows::default()
            };
            for row in rows.split(' ') {
                table.add(name.trim_end_matches('*'), "", row.parse().unwrap());
            }
            table
        };
        SnapshotRows::partitioned(&Vec::from_iter(tables.iter().map(parse)))
    }

    #[test]
    fn partitions_are_told_from_copies() {
        assert_eq!(partitioned(&["t 1 2 3", "a 1 2", "b 3"]), [(0, vec![1, 2])]);
        assert_eq!(
            partitioned(&["t* 1 2 3", "a 1 2", "b 3"]),
            [(0, vec![1, 2])]
        );
        assert_eq!(partitioned(&["t 1 2", "t_2026* 1 2"]), [(0, vec![1])]);
        assert_eq!(
            partitioned(&["t 1 2 3", "a 1 2", "b* 1", "c* 2", "d* 3"]),
            [(0, vec![1, 2, 3, 4]), (1, vec![2, 3])]
        );

        assert_eq!(partitioned(&["t* 1 2", "t_copy 1 2"]), []);
        assert_eq!(partitioned(&["t 1 2", "t_copy 1 2"]), []);
        assert_eq!(partitioned(&["t 1 2", "a 1 2", "b 1 2"]), []);
        assert_eq!(partitioned(&["t* 1 2 3", "a 1 4 5", "b 1 2 4"]), []);
        assert_eq!(partitioned(&["t* 1 2", "a* 1", "b* 2"]), []);
    }
}
