//! The properties of site files in document order, with `xi:include` and external entities followed.

use std::cell::OnceCell;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use roxmltree::{Document, Node, ParsingOptions};

use super::refuse;
use crate::Result;

/// The maximum combined depth of elements and includes. Only an include cycle reaches it.
const MAX_DEPTH: usize = 64;
/// The maximum number of external entities of one file.
const MAX_ENTITIES: usize = 64;
const MAX_FILE_BYTES: u64 = 16 << 20;

/// One `<property>`.
pub(super) struct SiteProperty {
    pub(super) name: String,
    /// None for an empty `<value>`, which leaves an earlier value in place.
    pub(super) value: Option<String>,
    pub(super) is_final: bool,
}

/// Collects the properties of the files of one directory.
pub(super) struct SiteReader<'a> {
    dir: &'a Path,
    pub(super) properties: Vec<SiteProperty>,
}

impl<'a> SiteReader<'a> {
    pub(super) const fn new(dir: &'a Path) -> Self {
        let properties = Vec::new();
        Self { dir, properties }
    }

    /// Adds the properties of a file in the directory. Returns false if the file does not exist.
    pub(super) fn read(&mut self, name: &str) -> Result<bool> {
        self.read_file(&self.dir.join(name), 0)
    }

    fn read_file(&mut self, file: &Path, depth: usize) -> Result<bool> {
        let text = match text_of_file(file) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(refuse(file, error.to_string())),
        };
        // The document borrows the entities' texts, so they need a place that outlives it.
        let entities = vec![OnceCell::new(); MAX_ENTITIES];
        let resolve = |_: Option<&str>, reference: &str| {
            let path = local_path(file.parent().unwrap_or(file), reference)?;
            let text = match text_of_file(&path) {
                Ok(text) => text,
                // The parser refuses the entity by name if the file uses it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(format!("{}: {error}", path.display())),
            };
            let free = entities.iter().find(|place| place.get().is_none());
            let free = free.ok_or_else(|| format!("more than {MAX_ENTITIES} external entities"))?;
            Ok(Some(String::as_str(free.get_or_init(|| text))))
        };
        let options = ParsingOptions {
            allow_dtd: true,
            entity_resolver: Some(&resolve),
            ..ParsingOptions::default()
        };
        let document = Document::parse_with_options(&text, options)
            .map_err(|error| refuse(file, error.to_string()))?;
        self.read_children(document.root(), file, depth)?;
        Ok(true)
    }

    fn read_children(&mut self, parent: Node<'_, '_>, file: &Path, depth: usize) -> Result<()> {
        if depth > MAX_DEPTH {
            return Err(refuse(file, "it includes itself, or is nested too deeply"));
        }
        for node in parent.children().filter(Node::is_element) {
            match node.tag_name().name() {
                "property" => self.properties.extend(property(node)),
                "include" => self.include(node, file, depth + 1)?,
                _ => self.read_children(node, file, depth + 1)?,
            }
        }
        Ok(())
    }

    fn include(&mut self, node: Node<'_, '_>, file: &Path, depth: usize) -> Result<()> {
        let Some(href) = node.attribute("href") else {
            return Ok(());
        };
        // Hadoop resolves every include against the configuration directory, also one in an included file.
        let path = local_path(self.dir, href).map_err(|reason| refuse(file, reason))?;
        if self.read_file(&path, depth)? {
            return Ok(());
        }
        let Some(fallback) = child(node, "fallback") else {
            let reason = format!("it includes {}, which does not exist", path.display());
            return Err(refuse(file, reason));
        };
        self.read_children(fallback, file, depth)
    }
}

/// Reads the long form (child elements) and the short form (attributes).
fn property(node: Node<'_, '_>) -> Option<SiteProperty> {
    let field = |name| {
        let text = child(node, name)
            .map(text_of)
            .filter(|text| !text.is_empty());
        text.or_else(|| node.attribute(name).map(str::to_owned))
    };
    Some(SiteProperty {
        name: field("name")?.trim_ascii().to_owned(),
        value: field("value"),
        is_final: field("final").is_some_and(|text| text == "true"),
    })
}

fn child<'a, 'input>(node: Node<'a, 'input>, name: &str) -> Option<Node<'a, 'input>> {
    node.children()
        .rfind(|child| child.tag_name().name() == name)
}

/// The text of an element without its comments.
fn text_of(node: Node<'_, '_>) -> String {
    let texts = node.descendants().filter(Node::is_text);
    texts.filter_map(|text| text.text()).collect()
}

fn local_path(base: &Path, reference: &str) -> Result<PathBuf, String> {
    match reference.strip_prefix("file:") {
        Some(path) => Ok(base.join(path.strip_prefix("//localhost").unwrap_or(path))),
        None if reference.contains("://") => Err(format!(
            "it includes {reference}, but only local files can be included: copy that file to this machine"
        )),
        None => Ok(base.join(reference)),
    }
}

/// Reads a file as UTF-8 or, failing that, as ISO 8859-1.
fn text_of_file(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(MAX_FILE_BYTES);
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        return Err(io::Error::other("it is 16 MiB or larger"));
    }
    Ok(String::from_utf8(bytes)
        .unwrap_or_else(|error| error.as_bytes().iter().copied().map(char::from).collect()))
}
