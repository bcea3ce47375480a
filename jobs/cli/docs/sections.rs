//! Splits the manual's pages into sections.

/// The name and the text of a page.
pub(super) type Page = (&'static str, &'static str);

/// A heading and all that stands under it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Section {
    pub(super) page: &'static str,
    /// The first heading of the page.
    pub(super) title: &'static str,
    pub(super) heading: &'static str,
    /// The heading's line, and the text up to the end of the last subsection.
    pub(super) text: &'static str,
    /// The text between the heading and the next heading of any level.
    pub(super) body: &'static str,
}

impl Section {
    /// Returns the word after `logferry docs` that prints this section.
    pub(super) fn address(&self) -> String {
        if self.heading == self.title {
            return self.page.to_owned();
        }
        format!("{}/{}", self.page, words(self.heading).join("-"))
    }
}

/// Returns the sections of all pages but the systemd units, whose names have an extension.
pub(super) fn all(pages: &[Page]) -> Vec<Section> {
    let markdown = pages.iter().filter(|(name, _)| !name.contains('.'));
    markdown.copied().flat_map(of_page).collect()
}

/// Splits a text into words in lower case.
pub(super) fn words(text: &str) -> Vec<String> {
    let parts = text.split(|c: char| !c.is_alphanumeric());
    parts
        .filter(|part| !part.is_empty())
        .map(str::to_lowercase)
        .collect()
}

/// A heading's place in its page.
struct Heading {
    line: std::ops::Range<usize>,
    level: usize,
    text: &'static str,
}

fn headings(page: &'static str) -> Vec<Heading> {
    let (mut headings, mut start, mut is_code) = (Vec::new(), 0, false);
    for line in page.split_inclusive('\n') {
        is_code ^= line.trim_start().starts_with("```");
        let text = line.trim_start_matches('#');
        let level = line.len() - text.len();
        if level > 0 && !is_code {
            headings.push(Heading {
                line: start..start + line.len(),
                level,
                text: text.trim(),
            });
        }
        start += line.len();
    }
    headings
}

fn of_page((page, text): Page) -> Vec<Section> {
    let headings = headings(text);
    let section = |heading: &Heading| {
        // Returns where the next heading of at most this level begins.
        let end = |level: usize| {
            let mut later = headings
                .iter()
                .skip_while(|other| other.line.start < heading.line.end);
            let next = later.find(|other| other.level <= level);
            next.map_or(text.len(), |next| next.line.start)
        };
        Some(Section {
            page,
            title: headings.first()?.text,
            heading: heading.text,
            text: text.get(heading.line.start..end(heading.level))?,
            body: text.get(heading.line.end..end(usize::MAX))?,
        })
    };
    headings.iter().filter_map(section).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_includes_its_subsections_and_comments_are_no_headings() {
        let sections = all(&[
            (
                "a",
                "# A\n## Old runs\n```\n# runs\n```\n### Old\n## Next\n",
            ),
            ("a.timer", "# Runs\n"),
        ]);
        let addresses = Vec::from_iter(sections.iter().map(Section::address));
        assert_eq!(addresses, ["a", "a/old-runs", "a/old", "a/next"]);
        assert_eq!(sections[1].text, "## Old runs\n```\n# runs\n```\n### Old\n");
        assert_eq!(sections[1].body, "```\n# runs\n```\n");
    }
}
