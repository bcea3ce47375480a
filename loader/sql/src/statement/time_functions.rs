//! Translates the calls on times whose meaning depends on a pattern, a unit or an interval among their arguments.

use datafusion::sql::sqlparser::ast::Expr;

use super::patterns::to_strftime;
use super::template::{fill, is_among, text, text_of};
use crate::error::Error;

pub(super) fn translation(name: &str, given: &[Expr]) -> Option<Result<Expr, Error>> {
    let template = match (name, given) {
        ("from_unixtime", [seconds, pattern])
            if let Ok(pattern) = to_strftime(name, text_of(pattern)?) =>
        {
            return Some(fill(
                "to_char(to_timestamp_seconds($1::bigint), $2)",
                &[seconds.clone(), text(pattern)],
            ));
        }
        // `DataFusion` reads no time from a pattern that has only a date.
        ("to_timestamp" | "strptime" | "unix_timestamp", [_, pattern])
            if !text_of(pattern)?
                .contains(['H', 'I', 'T', 'R', 'X', 'k', 'l', 'r', 'c', 's', '+']) =>
        {
            format!(
                "{}(to_timestamp(to_date($1, $2)::text))",
                if name == "unix_timestamp" {
                    "to_unixtime"
                } else {
                    ""
                }
            )
        }
        // A year and a month stand for its first day.
        ("to_date", [_, pattern])
            if text_of(pattern)?.contains("%Y")
                && text_of(pattern)?.matches('%').count() == 2
                && text_of(pattern)?.contains("%m") =>
        {
            "to_date($1 || ' 1', $2 || ' %d')".to_owned()
        }
        // Weeks begin on a Monday, and months in January.
        ("time_bucket", [width, _]) => {
            let width = width.to_string().to_lowercase();
            format!(
                "date_bin($1, $2::timestamp, timestamp '2000-01-0{}')",
                if width.contains("mon") || width.contains("year") {
                    1
                } else {
                    3
                }
            )
        }
        ("timestampdiff", [unit, _, _]) => {
            let seconds = match unit_of(&text(unit.to_string()))? {
                "second" => 1,
                "minute" => 60,
                "hour" => 3_600,
                "day" => 86_400,
                "week" => 604_800,
                _ => return None,
            };
            format!("(as_epoch_ms($3) - as_epoch_ms($2)) / {seconds}000")
        }
        ("date_add", [_, Expr::Interval(_)]) => "$1 + $2".to_owned(),
        ("date_sub", [_, Expr::Interval(_)]) => "$1 - $2".to_owned(),
        ("add_months", [_, _]) => "($1::date + ($2 || ' months')::interval)::date".to_owned(),
        ("trunc", [_, unit]) => format!("date_trunc('{}', $1::date)::date", unit_of(unit)?),
        ("datediff" | "date_diff", [unit, _, _]) => {
            let number = match unit_of(unit)? {
                "year" => "date_part('year', $)",
                "month" => "(date_part('year', $) * 12 + date_part('month', $))",
                "day" => "$::date::int",
                "hour" => "floor(date_part('epoch', $) / 3600)",
                "minute" => "floor(date_part('epoch', $) / 60)",
                "second" => "floor(date_part('epoch', $))",
                _ => return None,
            };
            format!(
                "({} - {})::bigint",
                number.replace('$', "$3"),
                number.replace('$', "$2")
            )
        }
        _ => return None,
    };
    Some(fill(&template, given))
}

fn unit_of(literal: &Expr) -> Option<&'static str> {
    let name = text_of(literal)?.to_lowercase();
    let mut units = [
        "year yyyy yy",
        "quarter",
        "month mm mon",
        "week",
        "day",
        "hour",
        "minute",
        "second",
    ]
    .into_iter();
    units
        .find(|names| is_among(names, name.trim_end_matches('s')))?
        .split(' ')
        .next()
}
