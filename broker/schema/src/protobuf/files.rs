//! The files of a Protobuf schema: their two spellings, their imports, and the ones that need no reference.

use std::collections::{HashMap, HashSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::{FileDescriptorProto, FileDescriptorSet};
use prost_reflect::{DescriptorPool, FileDescriptor};
use protox::file::{File, FileResolver as _, GoogleFileResolver};

use super::MAX_DEPTH;
use crate::{Language, SchemaBundle};

/// The name of a schema's own file in messages. A registry does not store one.
const ROOT: &str = "the schema";

/// The library searches all locations for each mistake, so the mistakes of a larger file are reported without a line.
const MAX_SOURCE_LOCATIONS: usize = 2_000;

/// The imports that Confluent's serializers do not register, beside Google's well-known types.
const COMMON_TYPES: &str = include_str!("common_types.txt");

/// One file before its names are resolved.
pub(super) struct ParsedFile {
    pub(super) descriptor: FileDescriptorProto,
    pub(super) is_text: bool,
}

/// Returns the descriptor that a text in base64 stands for. The text of a `.proto` file is never valid base64.
fn decode_descriptor(text: &str) -> Option<FileDescriptorProto> {
    let bytes = STANDARD
        .decode(text.trim())
        .ok()
        .filter(|bytes| !bytes.is_empty())?;
    FileDescriptorProto::decode(bytes.as_slice()).ok()
}

/// Returns true for a descriptor in base64.
#[must_use]
pub fn is_descriptor(text: &str) -> bool {
    decode_descriptor(text).is_some()
}

/// Returns true for a file in one of the editions that follow proto3. The library cannot read them.
#[must_use]
pub fn uses_editions(text: &str) -> bool {
    let is_declaration = |line: &str| {
        line.trim_start()
            .strip_prefix("edition")
            .is_some_and(|rest| rest.trim_start().starts_with("= \"2"))
    };
    text.lines().any(is_declaration)
        || decode_descriptor(text).is_some_and(|file| file.syntax() == "editions")
}

fn parse_file(name: &str, text: &str) -> Result<ParsedFile, String> {
    if uses_editions(text) {
        return Err(format!(
            "{name} uses editions; only proto2 and proto3 are supported"
        ));
    }
    let (mut descriptor, is_text) = match decode_descriptor(text) {
        Some(descriptor) => (descriptor, false),
        None if nesting(text) > MAX_DEPTH => {
            return Err(format!(
                "{name} is nested more than {MAX_DEPTH} deep, which is the limit"
            ));
        }
        None => {
            let file = File::from_source(name, text).map_err(|error| format!("{error:?}"))?;
            (file.file_descriptor_proto().clone(), true)
        }
    };
    descriptor.name = Some(name.to_owned());
    descriptor
        .source_code_info
        .take_if(|info| info.location.len() > MAX_SOURCE_LOCATIONS);
    Ok(ParsedFile {
        descriptor,
        is_text,
    })
}

/// Returns the greatest depth of brackets outside comments and strings. The parser recurses once for each level.
fn nesting(text: &str) -> usize {
    let (mut depth, mut deepest, mut bytes) = (0_usize, 0, text.bytes().peekable());
    while let Some(byte) = bytes.next() {
        match byte {
            b'{' | b'[' | b'<' => depth += 1,
            b'}' | b']' | b'>' => depth = depth.saturating_sub(1),
            b'"' | b'\'' => {
                while let Some(inner) = bytes.next().filter(|inner| ![byte, b'\n'].contains(inner))
                {
                    bytes.next_if(|_| inner == b'\\');
                }
            }
            b'/' if bytes.next_if_eq(&b'/').is_some() => {
                while bytes.next_if(|next| *next != b'\n').is_some() {}
            }
            b'/' if bytes.next_if_eq(&b'*').is_some() => {
                while bytes
                    .next()
                    .is_some_and(|inner| inner != b'*' || bytes.next_if_eq(&b'/').is_none())
                {
                }
            }
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// Returns the names that a file imports.
///
/// # Errors
/// The file cannot be parsed.
pub fn imports(name: &str, text: &str) -> Result<Vec<String>, String> {
    Ok(parse_file(name, text)?.descriptor.dependency)
}

fn built_in(name: &str) -> Option<FileDescriptorProto> {
    if let Ok(file) = GoogleFileResolver::new().open_file(name) {
        return Some(file.file_descriptor_proto().clone());
    }
    // Confluent's Python client spells this directory in the plural.
    let listed = name.replace("confluent/types/", "confluent/type/");
    let mut files = COMMON_TYPES
        .split("\n== ")
        .skip(1)
        .filter_map(|file| file.split_once('\n'));
    let (_, body) = files.find(|(found, _)| *found == listed)?;
    Some(
        parse_file(name, &format!("syntax = \"proto3\";\n{body}"))
            .ok()?
            .descriptor,
    )
}

/// Returns true for an import that needs no reference.
#[must_use]
pub fn is_built_in(name: &str) -> bool {
    built_in(name).is_some()
}

/// Reads the output of `protoc --descriptor_set_out`. Its last file is the schema, and the others are references.
///
/// # Errors
/// The bytes are not a set of descriptors.
pub fn from_descriptor_set(bytes: &[u8]) -> Result<SchemaBundle, String> {
    let set = FileDescriptorSet::decode(bytes)
        .map_err(|error| format!("it is not a descriptor set: {error}"))?;
    let named = |mut file: FileDescriptorProto| {
        file.source_code_info = None;
        (
            file.name().to_owned(),
            STANDARD.encode(file.encode_to_vec()),
        )
    };
    let mut files: Vec<_> = set.file.into_iter().map(named).collect();
    let (_, text) = files.pop().ok_or("the descriptor set is empty")?;
    files.retain(|(name, _)| !is_built_in(name));
    Ok(SchemaBundle::new(Language::Protobuf, text, files))
}

/// Returns a linked file as a descriptor in base64, which Confluent's interface calls `serialized`.
pub(super) fn serialized(file: &FileDescriptor) -> String {
    STANDARD.encode(file.encode_to_vec())
}

/// Resolves the names in a schema's files. Returns its own file, linked and as it was parsed.
pub(super) fn link(bundle: &SchemaBundle) -> Result<(FileDescriptor, ParsedFile), String> {
    let root = parse_file(ROOT, &bundle.text)?;
    let references: HashMap<_, _> = bundle.named_references().collect();
    let (mut pool, mut seen) = (DescriptorPool::new(), HashSet::new());
    // Each open file has the number of its imports that are done. A cycle leaves an import that the pool refuses.
    let mut open = vec![(root.descriptor.clone(), 0)];
    while let Some((file, done)) = open.last_mut() {
        let Some(name) = file.dependency.get(*done).cloned() else {
            if let Some((file, _)) = open.pop() {
                pool.add_file_descriptor_proto(file)
                    .map_err(|error| format!("{error:?}"))?;
            }
            continue;
        };
        *done += 1;
        if seen.insert(name.clone()) {
            let import = match references.get(name.as_str()) {
                Some(text) => parse_file(&name, text)?.descriptor,
                None => built_in(&name)
                    .ok_or_else(|| format!("{} imports `{name}`, which is missing", file.name()))?,
            };
            open.push((import, 0));
        }
    }
    let linked = pool.get_file_by_name(ROOT).ok_or("the schema is empty")?;
    Ok((linked, root))
}
