//! Every match on a column's type must name a type that is added, even if it has a default arm.
//!
//! Clippy's lint cannot see to that: it ignores tuples and `matches!`, and would also demand all of Arrow's types.

use std::collections::BTreeSet;
use std::fs;

use syn::parse::ParseStream;
use syn::visit::{self, Visit};

const ENUM: &str = "ColumnType";

/// The types for which the default arms are right. Add one only after you have judged each match that the test lists.
const REVIEWED: &str = "Boolean Int32 Int64 Float32 Float64 Decimal String Binary Json Date TimeMs TimeUs TimestampMs \
    TimestampUs TimestampNs LocalTimestampMs LocalTimestampUs LocalTimestampNs List Struct Map Union";

#[test]
fn no_match_forgets_a_new_column_type() {
    let definition = syn::parse_file(include_str!("../../loader/rows/src/columns/mod.rs")).unwrap();
    let mut variants = Vec::new();
    for item in definition.items {
        if let syn::Item::Enum(item) = item
            && item.ident == ENUM
        {
            variants.extend(
                item.variants
                    .iter()
                    .map(|variant| variant.ident.to_string()),
            );
        }
    }
    assert!(
        variants.iter().any(|variant| is_reviewed(variant)),
        "{ENUM} has moved"
    );

    let mut omissions = Vec::new();
    for variant in variants.iter().filter(|variant| !is_reviewed(variant)) {
        for file in ["loader", "jobs"]
            .into_iter()
            .flat_map(|root| super::files_that_name(root, &[ENUM]))
        {
            for function in functions_that_omit(variant, &fs::read_to_string(&file).unwrap()) {
                omissions.push(format!(
                    "{}: `{function}` does not name {variant}",
                    file.display()
                ));
            }
        }
    }
    assert!(
        omissions.is_empty(),
        "name the type, or add it to REVIEWED: {omissions:#?}"
    );
}

#[test]
fn a_match_is_found_however_it_spells_the_types() {
    let code = "
        fn aliased() { use ColumnType as T; match (a, b) { (T::Int32, _) => 1, _ => 2 } }
        fn imported() { match a { List(_) | Date => 1, _ => 2 } }
        fn in_macro() { matches!(a, ColumnType::Json if b) }
        impl ColumnType { fn method() { match a { Self::Decimal { .. } => 1, _ => 2 } } }
        impl Format { fn other_enum() { match a { Self::Json | DataType::Int32 => 1, _ => 2 } } }
        fn complete() { match a { ColumnType::Uuid | ColumnType::String => 1, _ => 2 } }";
    assert_eq!(
        functions_that_omit("Uuid", code),
        ["aliased", "imported", "in_macro", "method"]
    );
}

fn is_reviewed(variant: &str) -> bool {
    REVIEWED.split(' ').any(|reviewed| reviewed == variant)
}

fn functions_that_omit(variant: &str, code: &str) -> Vec<String> {
    let mut finder = MatchFinder::default();
    finder.visit_file(&syn::parse_file(code).unwrap());
    finder.matches.retain(|(_, named)| {
        named.iter().any(|name| is_reviewed(name)) && !named.contains(variant)
    });
    finder
        .matches
        .into_iter()
        .map(|(function, _)| function)
        .collect()
}

#[derive(Default)]
struct MatchFinder {
    /// The enum's other names at this point of the file.
    aliases: BTreeSet<String>,
    function: String,
    /// The function of each match, and the names in its patterns that may be column types.
    matches: Vec<(String, BTreeSet<String>)>,
}

impl MatchFinder {
    fn add_match<'a>(&mut self, patterns: impl IntoIterator<Item = &'a syn::Pat>) {
        let mut finder = VariantFinder {
            aliases: &self.aliases,
            named: BTreeSet::new(),
        };
        for pattern in patterns {
            finder.visit_pat(pattern);
        }
        self.matches.push((self.function.clone(), finder.named));
    }
}

impl Visit<'_> for MatchFinder {
    fn visit_use_rename(&mut self, import: &syn::UseRename) {
        if import.ident == ENUM {
            self.aliases.insert(import.rename.to_string());
        }
    }

    fn visit_item_impl(&mut self, block: &syn::ItemImpl) {
        if matches!(&*block.self_ty, syn::Type::Path(own) if own.path.is_ident(ENUM)) {
            self.aliases.insert("Self".to_owned());
        }
        visit::visit_item_impl(self, block);
        self.aliases.remove("Self");
    }

    fn visit_signature(&mut self, signature: &syn::Signature) {
        self.function = signature.ident.to_string();
    }

    fn visit_expr_match(&mut self, found: &syn::ExprMatch) {
        self.add_match(found.arms.iter().map(|arm| &arm.pat));
        visit::visit_expr_match(self, found);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        if call.path.is_ident("matches") {
            self.add_match([&call.parse_body_with(pattern_of_matches).unwrap()]);
        }
    }
}

fn pattern_of_matches(input: ParseStream<'_>) -> syn::Result<syn::Pat> {
    input.parse::<syn::Expr>()?;
    input.parse::<syn::Token![,]>()?;
    let pattern = syn::Pat::parse_multi_with_leading_vert(input)?;
    if input.parse::<Option<syn::Token![if]>>()?.is_some() {
        input.parse::<syn::Expr>()?;
    }
    input.parse::<Option<syn::Token![,]>>()?;
    Ok(pattern)
}

struct VariantFinder<'a> {
    aliases: &'a BTreeSet<String>,
    named: BTreeSet<String>,
}

impl Visit<'_> for VariantFinder<'_> {
    fn visit_path(&mut self, path: &syn::Path) {
        let mut names = path
            .segments
            .iter()
            .rev()
            .map(|segment| segment.ident.to_string());
        let variant = names.next();
        if names
            .next()
            .is_none_or(|owner| owner == ENUM || self.aliases.contains(&owner))
        {
            self.named.extend(variant);
        }
    }

    fn visit_pat_ident(&mut self, pattern: &syn::PatIdent) {
        self.named.insert(pattern.ident.to_string());
        visit::visit_pat_ident(self, pattern);
    }
}
