//! Restricts an erasure to whole keys. Erasing only some events of a key would make an older one current.

use loader_rows::columns::{ColumnType, KEY, TableSchema};

use crate::error::{Error, refused};
use crate::job::JobConfig;

/// Returns the fields to search. A field of the decoded key is added to its namesake, which a tombstone lacks.
pub(super) fn fields_of_key(
    job: &JobConfig,
    schema: &TableSchema,
    named: &[String],
) -> Result<Vec<String>, Error> {
    let mut fields = named.to_vec();
    let source_key = schema.source_table.as_ref().map(|table| &table.key);
    let Some(current) = job
        .current
        .as_ref()
        .filter(|current| current.has_table(source_key))
    else {
        return Ok(fields);
    };
    let paths = |name: String| match schema
        .columns
        .iter()
        .find(|column| column.name == name)
        .map(|column| &column.column_type)
    {
        Some(ColumnType::Struct(members)) => members
            .iter()
            .map(|member| format!("{name}.{}", member.name))
            .collect(),
        _ => vec![name],
    };
    let allowed = Vec::from_iter(current.key_in(schema).into_iter().flat_map(paths));
    if named.iter().any(|field| field == KEY) && !schema.stores_key() {
        return Err(refused(
            "the newest events are stored without `_key`, so an erasure by it would miss them",
            format!("erase by `{}`", allowed.join("` or `")),
        ));
    }
    for field in named
        .iter()
        .filter(|field| *field != KEY && !allowed.contains(field))
    {
        let is_namesake = |path: &&String| {
            (job.has_change_events() || source_key.is_some())
                && path
                    .split_once('.')
                    .is_some_and(|(_, member)| member == field)
        };
        // A hashed key has no such field. Its tombstones stay, and bring nothing back.
        let is_in_key =
            current.key.is_empty() && source_key.is_some_and(|key| key.fields().contains(&**field));
        match allowed.iter().find(is_namesake) {
            Some(path) => fields.push(path.clone()),
            None if is_in_key => {}
            None => return Err(outside_key(field, &allowed)),
        }
    }

    // The events from before a rename have the key under its earlier names.
    if let Some(table) = &schema.source_table {
        for path in fields.clone() {
            let (prefix, field) = path.split_at(path.find('.').map_or(0, |dot| dot + 1));
            fields.extend(
                table
                    .names_of(field, &current.aliases)
                    .iter()
                    .skip(1)
                    .map(|earlier| format!("{prefix}{earlier}")),
            );
        }
    }
    Ok(fields)
}

fn outside_key(field: &str, allowed: &[String]) -> Error {
    refused(
        format!(
            "`{field}` is not in the key of `[current]`, and erasing single events would bring older ones back"
        ),
        format!(
            "find the keys of these rows with `logferry sql`, and erase by `{}`",
            allowed.join("` or `")
        ),
    )
}
