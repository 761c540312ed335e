//! Describes types as serde writes and reads them.

use std::collections::{BTreeMap, BTreeSet};

use quote::ToTokens;
use syn::ext::IdentExt;
use syn::punctuated::Punctuated;
use syn::{Attribute, Data, DeriveInput, Fields, GenericArgument, Ident, Meta, PathArguments, Token, Type};

use crate::Lines;

/// Postcard writes no names, so the order and the number of fields count. In a crate that depends on
/// postcard, this is assumed for all types except these.
const ONLY_JSON: &str = "AccessRules BackupVerification Boundary CloneSource Descriptor FileReading Hold \
    HydrationProgress IndexParts LogHistory Manifest Pin RecoveryWindow ReplayTime RestorePoint SourceUse \
    PrimarySettings SiteAccess SiteVisit Sources StoredClaim StoreReport Verified";

/// The options of serde that show in the names, or that change no form.
const UNLISTED: [&str; 7] =
    ["rename", "rename_all", "rename_all_fields", "alias", "borrow", "bound", "expecting"];

type Options = BTreeMap<String, String>;

/// The arguments of all attributes with this name. A flag has an empty value.
pub(crate) fn options(attributes: &[Attribute], name: &str) -> Options {
    let lists = attributes.iter().filter(|attribute| attribute.path().is_ident(name));
    let parse = |list: &Attribute| list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated);
    let mut options = Options::new();
    for option in lists.flat_map(|list| parse(list).unwrap()) {
        let value = match &option {
            Meta::Path(_) => String::new(),
            Meta::List(list) => list.tokens.to_string(),
            Meta::NameValue(pair) => pair.value.to_token_stream().to_string().replace('"', ""),
        };
        let key = option.path().segments.last().unwrap().ident.to_string();
        options.entry(key).and_modify(|all| *all = format!("{all} {value}")).or_insert(value);
    }
    options
}

fn flags(options: &Options) -> String {
    let listed = options.iter().filter(|(key, _)| !UNLISTED.contains(&key.as_str()));
    listed.flat_map(|(key, value)| [" #", key, if value.is_empty() { "" } else { "=" }, value]).collect()
}

/// The name after `rename`, or after the `rename_all` of what contains it.
pub(crate) fn wire_name(name: &Ident, options: &Options, rule: Option<&String>) -> String {
    let name = name.unraw().to_string();
    let words = name.char_indices().map(|(at, c)| [(at > 0 && c.is_uppercase()).then_some('_'), Some(c)]);
    let snake = words.flatten().flatten().collect::<String>().to_lowercase();
    options.get("rename").cloned().unwrap_or_else(|| match rule.map(String::as_str) {
        None => name,
        Some("lowercase") => name.to_lowercase(),
        Some("snake_case") => snake,
        Some("kebab-case") => snake.replace('_', "-"),
        Some(rule) => format!("{rule}({name})"),
    })
}

fn alias_lines(place: &str, options: &Options) -> Vec<String> {
    let aliases = options.get("alias").into_iter().flat_map(|all| all.split(' '));
    aliases.map(|alias| format!("{place} is also read as {alias}")).collect()
}

#[derive(Default)]
pub(crate) struct Types {
    pub(crate) aliases: Vec<syn::ItemType>,
    /// By their names in Rust. So it does not matter in which file or crate a type is.
    all: BTreeMap<String, DeriveInput>,
    postcard_roots: Vec<String>,
}

impl Types {
    pub(crate) fn add(&mut self, item: DeriveInput, has_postcard: bool) {
        let (name, derives) = (item.ident.to_string(), options(&item.attrs, "derive"));
        if !derives.contains_key("Serialize") && !derives.contains_key("Deserialize") {
            return;
        }
        if has_postcard && !ONLY_JSON.split(' ').any(|json| json == name) {
            self.postcard_roots.push(name.clone());
        }
        let other = self.all.insert(name.clone(), item);
        assert!(other.is_none(), "two serialized types are called {name}: rename the new one");
    }

    pub(crate) fn lines(&self) -> Lines {
        let mut shapes = Shapes { types: self, lines: Lines::new(), used: self.postcard_roots.clone() };
        let mut postcard = BTreeSet::new();
        while let Some(name) = shapes.used.pop() {
            if postcard.insert(name.clone()) {
                shapes.add_type(&self.all[&name], true);
            }
        }
        for (_, item) in self.all.iter().filter(|(name, _)| !postcard.contains(*name)) {
            shapes.add_type(item, false);
        }
        shapes.lines
    }
}

struct Shapes<'a> {
    types: &'a Types,
    lines: Lines,
    /// The serialized types that the described ones contain.
    used: Vec<String>,
}

impl Shapes<'_> {
    fn add_type(&mut self, item: &DeriveInput, is_ordered: bool) {
        let outer = options(&item.attrs, "serde");
        let name = wire_name(&item.ident, &outer, None);
        let is_read = options(&item.attrs, "derive").contains_key("Deserialize");
        match &item.data {
            Data::Struct(data) => self.add_fields(&name, &data.fields, &outer, is_ordered, is_read),
            Data::Enum(data) => {
                self.lines.insert(format!("{name} enum{}", flags(&outer)));
                for (index, variant) in data.variants.iter().enumerate() {
                    let mut own = options(&variant.attrs, "serde");
                    let place =
                        format!("{name}::{}", wire_name(&variant.ident, &own, outer.get("rename_all")));
                    if is_ordered || outer.contains_key("untagged") {
                        own.insert("index".into(), index.to_string());
                    }
                    if variant.attrs.iter().any(|attribute| attribute.path().is_ident("default")) {
                        self.lines.insert(format!("{place} is the default"));
                    }
                    if let Some(rule) = outer.get("rename_all_fields") {
                        own.entry("rename_all".into()).or_insert_with(|| rule.clone());
                    }
                    self.lines.extend(alias_lines(&place, &own));
                    self.add_fields(&place, &variant.fields, &own, is_ordered, is_read);
                }
            }
            Data::Union(_) => unreachable!("serde takes no unions"),
        }
    }

    /// Describes a struct or a variant. What can't grow without harm is in one line: all fields if their
    /// order counts, and otherwise the names that a reader demands.
    fn add_fields(&mut self, place: &str, fields: &Fields, outer: &Options, is_ordered: bool, is_read: bool) {
        let (mut ordered, mut needed) = (Vec::new(), Vec::new());
        for field in fields {
            let own = options(&field.attrs, "serde");
            if own.contains_key("skip") {
                continue;
            }
            let shape = self.shape(&field.ty) + &flags(&own);
            let Some(name) = &field.ident else {
                ordered.push(shape);
                continue;
            };
            let name = wire_name(name, &own, outer.get("rename_all"));
            self.lines.extend(alias_lines(&format!("{place}.{name}"), &own));
            if is_ordered {
                ordered.push(format!("{name}: {shape}"));
                continue;
            }
            self.lines.insert(format!("{place}.{name}: {shape}"));
            // With a function of its own, serde demands even an `Option`.
            let is_optional = shape.starts_with("Option<") && !shape.contains("with=");
            if is_read && !is_optional && !own.contains_key("default") && !outer.contains_key("default") {
                needed.push(name);
            }
        }
        needed.sort();
        let body = match fields {
            Fields::Unit => String::new(),
            Fields::Named(_) if !is_ordered => format!(" needs {{{}}}", needed.join(" ")),
            _ => format!("({})", ordered.join(", ")),
        };
        self.lines.insert(format!("{place}{body}{}", flags(outer)));
    }

    /// The type without what serde does not see: modules, aliases, lifetimes and pointers.
    fn shape(&mut self, of: &Type) -> String {
        let path = match of {
            Type::Path(path) => &path.path,
            Type::Reference(reference) => return self.shape(&reference.elem),
            Type::Slice(slice) => return format!("Vec<{}>", self.shape(&slice.elem)),
            Type::Array(of) => return format!("[{}; {}]", self.shape(&of.elem), of.len.to_token_stream()),
            Type::Tuple(tuple) => return format!("({})", self.shapes(&tuple.elems)),
            other => return other.to_token_stream().to_string(),
        };
        let last = path.segments.last().unwrap();
        let inner = match &last.arguments {
            PathArguments::AngleBracketed(list) => self.shapes(list.args.iter().filter_map(|argument| {
                if let GenericArgument::Type(inner) = argument { Some(inner) } else { None }
            })),
            _ => String::new(),
        };
        let mut name = last.ident.to_string();
        // `type Vote = openraft::Vote<u64>` does not refer to itself.
        let mut aliases = self.types.aliases.iter().filter(|a| a.ident == name && !std::ptr::eq(&*a.ty, of));
        if let Some(item) = self.types.all.get(&name) {
            self.used.push(name);
            name = wire_name(&item.ident, &options(&item.attrs, "serde"), None);
        } else if let Some(alias) = aliases.next() {
            assert!(aliases.next().is_none(), "two aliases are called {name}: rename the new one");
            name = self.shape(&alias.ty);
        }
        match name.as_str() {
            "Arc" | "Box" | "Cow" | "Spanned" => inner,
            "str" => "String".into(),
            _ if inner.is_empty() => name,
            _ => format!("{name}<{inner}>"),
        }
    }

    fn shapes<'t>(&mut self, types: impl IntoIterator<Item = &'t Type>) -> String {
        types.into_iter().map(|of| self.shape(of)).collect::<Vec<_>>().join(", ")
    }
}
