//! Turns rustdoc's JSON into a snapshot. The crate `public-api` finds the reachable items and renders their signatures.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::Path;

use public_api::PublicItem;
use public_api::tokens::Token;
use rustdoc_types::{Attribute, Crate, Id, ItemEnum, StructKind, Type, VariantKind};

use crate::Result;
use crate::snapshot::{EXHAUSTIVE, Item, REQUIRED, Snapshot};

/// The crates in these directories are not part of the programs, and promise nothing.
const TEST_DIRS: [&str; 2] = ["testing", "compat-tests"];
/// The other auto traits change with private fields, and programs rarely need them.
const PROMISED_AUTO_TRAITS: [&str; 2] = ["Send", "Sync"];
/// Programs do not call these.
const UNPROMISED_TRAITS: [&str; 2] = ["Drop", "StructuralPartialEq"];

/// The items of all crates, by the path of their definition and their kind.
type Items = BTreeMap<String, Item>;

/// Reads the JSON files of all crates in a directory.
pub(crate) fn read(dir: &Path) -> Result<Snapshot> {
    let mut items = Items::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "json") {
            add_crate(&path, &mut items).map_err(|error| format!("{}: {error}", path.display()))?;
        }
    }
    if items.is_empty() {
        return Err(format!("{} has no JSON of a library", dir.display()).into());
    }
    // Without facts it is a re-export from a dependency.
    items.values_mut().filter(|item| item.facts.is_empty()).for_each(|item| _ = item.facts.insert("use".to_owned()));
    Ok(Snapshot { items: items.into_values().collect() })
}

fn add_crate(json: &Path, items: &mut Items) -> Result<()> {
    let docs: Crate = serde_json::from_str(&fs::read_to_string(json)?)?;
    let source = &docs.index[&docs.root].span.as_ref().ok_or("the crate has no source file")?.filename;
    if !source.ends_with("lib.rs") || TEST_DIRS.iter().any(|dir| source.starts_with(dir)) {
        return Ok(());
    }
    let api = public_api::Builder::from_rustdoc_json(json).sorted(false).omit_blanket_impls(true).build()?;
    let parents: HashMap<Id, Id> = api.items().filter_map(|item| Some((item.id(), item.parent_id()?))).collect();
    let is_module = |id: &Id| matches!(docs.index[id].inner, ItemEnum::Module(_));
    for public in api.items() {
        // Fields, variants, impls and methods are facts about their type or trait.
        let owner_of = |id: &Id| parents.get(id).copied().filter(|parent| !is_module(parent));
        // An impl such as `From<A> for B` is listed for both types, so `parents` knows only one of its parents.
        let is_impl = matches!(docs.index[&public.id()].inner, ItemEnum::Impl(_));
        let start = if is_impl { public.parent_id() } else { Some(public.id()) };
        let owner = std::iter::successors(start, owner_of).last().unwrap_or(public.id());
        let item = items.entry(definition(&docs, owner)).or_default();
        if owner == public.id() {
            item.paths.insert(path(public));
        }
        item.facts.extend(signatures(&docs, public));
        item.facts.extend(closed_set(&docs, public.id(), owner));
        // The former name of a renamed type is an alias, through which programs reach all its members.
        if let ItemEnum::TypeAlias(alias) = &docs.index[&public.id()].inner
            && let Type::ResolvedPath(target) = &alias.type_
            && target.args.is_none()
            && docs.index.contains_key(&target.id)
        {
            items.entry(definition(&docs, target.id)).or_default().paths.insert(path(public));
        }
    }
    Ok(())
}

/// Identifies an item across crates, so that it can move to another one and be re-exported.
fn definition(docs: &Crate, id: Id) -> String {
    let target = match &docs.index[&id].inner {
        ItemEnum::Use(export) if !export.is_glob => export.id.unwrap_or(id),
        _ => id,
    };
    match docs.paths.get(&target) {
        Some(summary) => format!("{} {:?}", summary.path.join("::"), summary.kind),
        None => format!("{:?} {id:?}", docs.index[&docs.root].name),
    }
}

/// Returns the first path in the signature of an item, which is its own.
fn path(item: &PublicItem) -> String {
    let is_name = |token: &Token| matches!(token, Token::Identifier(_) | Token::Type(_) | Token::Function(_));
    let tokens = item.tokens().skip_while(|token| !is_name(token));
    tokens.take_while(|token| is_name(token) || token.text() == "::").map(Token::text).collect()
}

fn signatures(docs: &Crate, public: &PublicItem) -> Vec<String> {
    let signature = shorten(public);
    let in_trait_impl = public.parent_id().is_some_and(|parent| match &docs.index[&parent].inner {
        ItemEnum::Impl(block) => block.trait_.is_some(),
        _ => false,
    });
    match &docs.index[&public.id()].inner {
        ItemEnum::Use(_) => Vec::new(),
        ItemEnum::Impl(block) => {
            let name = block.trait_.as_ref().and_then(|name| name.path.rsplit("::").next());
            let is_promised = name.is_some_and(|name| {
                if block.is_synthetic {
                    PROMISED_AUTO_TRAITS.contains(&name)
                } else {
                    !UNPROMISED_TRAITS.contains(&name)
                }
            });
            if is_promised && !block.is_negative { vec![signature] } else { Vec::new() }
        }
        // The trait has their signatures.
        ItemEnum::Function(_) | ItemEnum::AssocConst { .. } if in_trait_impl => Vec::new(),
        // Making a function `const` is compatible.
        ItemEnum::Function(function) if function.header.is_const => {
            vec![signature.replacen("const ", "", 1), signature]
        }
        // The public fields of a tuple struct have their own facts.
        ItemEnum::Struct(_) => vec![signature.split('(').next().unwrap_or_default().to_owned()],
        _ => vec![signature],
    }
}

/// Renders a signature without attributes, `pub` and modules.
fn shorten(item: &PublicItem) -> String {
    let (mut text, mut tokens) = (String::new(), item.tokens().peekable());
    while let Some(token) = tokens.next() {
        let separator = match token {
            Token::Annotation(_) => Some(" "),
            Token::Qualifier(qualifier) if qualifier == "pub" => Some(" "),
            Token::Identifier(name) if !name.starts_with(char::is_uppercase) => Some("::"),
            _ => None,
        };
        if separator.and_then(|separator| tokens.next_if(|next| next.text() == separator)).is_none() {
            text.push_str(token.text());
        }
    }
    // It makes no difference whether an `impl` names its lifetime.
    match text.split_once(">::").and_then(|(owner, rest)| Some((owner.rsplit_once("<'")?, rest))) {
        Some(((owner, lifetime), rest)) if lifetime.chars().all(|char| char.is_lowercase() || char == '_') => {
            format!("{owner}::{rest}")
        }
        _ => text,
    }
}

/// Lists the members that a literal, a match or an impl in another crate must name completely.
fn closed_set(docs: &Crate, id: Id, owner: Id) -> Option<String> {
    let item = &docs.index[&id];
    if item.attrs.contains(&Attribute::NonExhaustive) {
        return None;
    }
    let (kind, members): (_, Vec<Id>) = match &item.inner {
        ItemEnum::Struct(fields) => match &fields.kind {
            StructKind::Unit => (EXHAUSTIVE, Vec::new()),
            StructKind::Tuple(fields) => (EXHAUSTIVE, fields.iter().copied().collect::<Option<_>>()?),
            StructKind::Plain { fields, has_stripped_fields: false } => (EXHAUSTIVE, fields.clone()),
            StructKind::Plain { .. } => return None,
        },
        ItemEnum::Enum(variants) => (EXHAUSTIVE, variants.variants.clone()),
        ItemEnum::Variant(variant) => match &variant.kind {
            VariantKind::Struct { fields, .. } => (EXHAUSTIVE, fields.clone()),
            VariantKind::Plain | VariantKind::Tuple(_) => return None,
        },
        ItemEnum::Trait(members) => {
            (REQUIRED, members.items.iter().copied().filter(|member| is_required(docs, *member)).collect())
        }
        _ => return None,
    };
    let name_of = |id: Id| docs.index[&id].name.as_deref().unwrap_or_default();
    let name = if id == owner { name_of(id).to_owned() } else { format!("{}::{}", name_of(owner), name_of(id)) };
    let members: BTreeSet<_> = members.into_iter().map(name_of).collect();
    Some(format!("{kind}{name} {{ {} }}", Vec::from_iter(members).join(", ")))
}

/// Whether a member of a trait has no default.
fn is_required(docs: &Crate, member: Id) -> bool {
    match docs.index.get(&member).map(|member| &member.inner) {
        Some(ItemEnum::Function(function)) => !function.has_body,
        Some(ItemEnum::AssocConst { value, .. }) => value.is_none(),
        Some(ItemEnum::AssocType { type_, .. }) => type_.is_none(),
        _ => false,
    }
}
