//! The search of the manual's headings.

/// The name and the text of a page.
type Page = (&'static str, &'static str);

/// A heading and all that stands under it.
#[derive(Debug)]
pub(super) struct Section {
    pub(super) page: &'static str,
    pub(super) heading: &'static str,
    pub(super) text: &'static str,
    level: usize,
}

/// Returns the sections in whose heading each word of the query begins a word.
///
/// A heading that equals the query comes first, then those with its whole words. Titles precede other headings.
pub(super) fn about(query: &str, pages: &[Page]) -> Vec<Section> {
    let wanted = words(query);
    let matches = |section: &Section| {
        let heading = words(section.heading);
        let begins_word = |start: &String| heading.iter().any(|word| word.starts_with(start));
        !wanted.is_empty() && wanted.iter().all(begins_word)
    };
    let mut found: Vec<Section> = all(pages).filter(matches).collect();
    found.sort_by_cached_key(|section| {
        let is_equal = section.heading.replace('`', "").eq_ignore_ascii_case(query);
        let heading = words(section.heading);
        let is_whole = wanted.iter().all(|word| heading.contains(word));
        (!is_equal, !is_whole, section.level > 1)
    });
    found
}

/// Returns the sections of all pages but the systemd units, whose names have an extension.
pub(super) fn all(pages: &[Page]) -> impl Iterator<Item = Section> {
    let markdown = pages.iter().filter(|(name, _)| !name.contains('.'));
    markdown.copied().flat_map(of_page)
}

/// Splits a text into words in lower case.
pub(super) fn words(text: &str) -> Vec<String> {
    let parts = text.split(|c: char| !c.is_alphanumeric());
    parts
        .filter(|part| !part.is_empty())
        .map(str::to_lowercase)
        .collect()
}

fn of_page((page, text): Page) -> Vec<Section> {
    let (mut headings, mut start, mut is_code) = (Vec::new(), 0, false);
    for line in text.split_inclusive('\n') {
        is_code ^= line.trim_start().starts_with("```");
        let heading = line.trim_start_matches('#');
        let level = line.len() - heading.len();
        if level > 0 && !is_code {
            headings.push((start, level, heading.trim()));
        }
        start += line.len();
    }
    let section = |&(start, level, heading)| {
        let next = headings
            .iter()
            .find(|(at, other, _)| *at > start && *other <= level);
        let text = text.get(start..next.map_or(text.len(), |(at, ..)| *at))?;
        Some(Section {
            page,
            heading,
            text,
            level,
        })
    };
    headings.iter().filter_map(section).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_includes_its_subsections_and_comments_are_no_headings() {
        let pages = [
            ("a", "# A\n## Runs\n```\n# runs\n```\n### Old\n## Next\n"),
            ("a.timer", "# Runs\n"),
        ];
        let texts: Vec<_> = about("runs", &pages)
            .iter()
            .map(|found| found.text)
            .collect();
        assert_eq!(texts, ["## Runs\n```\n# runs\n```\n### Old\n"]);
    }

    #[test]
    fn the_closest_heading_comes_first() {
        let pages = [
            ("a", "# Running\n## A run\n## Prune\n"),
            ("b", "# One run\n## `Run`\n"),
        ];
        let headings: Vec<_> = about("run", &pages)
            .iter()
            .map(|found| found.heading)
            .collect();
        assert_eq!(headings, ["`Run`", "One run", "A run", "Running"]);
    }
}
