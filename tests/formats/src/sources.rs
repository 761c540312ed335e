//! Finds the serialized types in the sources, and the literals that a disk or another program may see.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use quote::ToTokens;
use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Attribute, DeriveInput, Expr, Item, Lit, Token};

use crate::Lines;
use crate::shapes::{Types, options, wire_name};

#[derive(Default)]
pub(crate) struct Sources {
    /// Whether the crate that is being read depends on postcard.
    pub(crate) has_postcard: bool,
    types: Types,
    lines: Lines,
    counts: BTreeMap<String, usize>,
}

/// The items of a crate's root, with those of all modules in their places. Empty if there is no such root.
pub(crate) fn read_crate(root: &Path) -> Vec<Item> {
    if root.exists() { read_module(root, root.parent().unwrap()) } else { Vec::new() }
}

fn read_module(file: &Path, children: &Path) -> Vec<Item> {
    let text = fs::read_to_string(file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
    let mut items = syn::parse_file(&text).unwrap_or_else(|e| panic!("{}: {e}", file.display())).items;
    for item in &mut items {
        if let Item::Mod(module @ syn::ItemMod { content: None, .. }) = item
            && !is_for_tests(&module.attrs)
        {
            let folder = children.join(module.ident.to_string());
            let file = folder.with_extension("rs");
            let file = if file.exists() { file } else { folder.join("mod.rs") };
            module.content = Some((Default::default(), read_module(&file, &folder)));
        }
    }
    items
}

impl Sources {
    pub(crate) fn read(crates: &Path) -> Self {
        let mut sources = Self::default();
        for folder in fs::read_dir(crates).unwrap().map(|entry| entry.unwrap().path()) {
            let manifest = fs::read_to_string(folder.join("Cargo.toml")).unwrap();
            sources.has_postcard = manifest.contains("\npostcard");
            for item in ["src/lib.rs", "src/main.rs"].iter().flat_map(|root| read_crate(&folder.join(root))) {
                sources.visit_item(&item);
            }
        }
        sources
    }

    pub(crate) fn into_lines(self) -> Lines {
        &self.lines | &self.types.lines()
    }

    /// Adds a line, with a number if it is there already. Otherwise one use would hide a change of the other.
    fn count(&mut self, line: String) {
        let count = self.counts.entry(line.clone()).or_default();
        *count += 1;
        self.lines.insert(if *count == 1 { line } else { format!("{line} ({count})") });
    }

    fn add_names(&mut self, kind: &str, code: &impl ToTokens) {
        for name in names(code) {
            // What stands in braces is the name of a variable.
            let fixed: Vec<_> = name.split(['{', '}']).step_by(2).collect();
            self.lines.insert(format!("{kind} {}", fixed.join("{}")));
        }
    }

    /// Adds the objects of each `json!` in the arguments of a macro.
    fn add_objects(&mut self, tokens: TokenStream, is_json: bool) {
        let tokens = Vec::from_iter(tokens);
        for (at, token) in tokens.iter().enumerate() {
            let TokenTree::Group(group) = token else { continue };
            if is_json && group.delimiter() == Delimiter::Brace {
                let inside = Vec::from_iter(group.stream());
                let keys = inside.windows(2).filter(|pair| pair[1].to_string() == ":");
                let mut keys: Vec<_> = keys.flat_map(|pair| names(&pair[0])).collect();
                keys.sort();
                if !keys.is_empty() {
                    self.count(format!("json {{{}}}", keys.join(" ")));
                }
            }
            let begins_json = matches!(&tokens[..at], [.., TokenTree::Ident(name), _] if name == "json");
            self.add_objects(group.stream(), is_json || begins_json);
        }
    }
}

/// The strings in this code that are names, and neither sentences nor separators.
fn names(code: &impl ToTokens) -> Vec<String> {
    let strings = code.to_token_stream().into_iter().flat_map(|token| match token {
        TokenTree::Group(group) => names(&group.stream()),
        TokenTree::Literal(literal) => match Lit::new(literal) {
            Lit::Str(text) => vec![text.value()],
            Lit::ByteStr(bytes) => vec![bytes.value().escape_ascii().to_string()],
            _ => Vec::new(),
        },
        _ => Vec::new(),
    });
    strings.filter(|s| s.contains(char::is_alphabetic) && s.chars().all(|c| c.is_ascii_graphic())).collect()
}

pub(crate) fn is_for_tests(attributes: &[Attribute]) -> bool {
    options(attributes, "cfg").contains_key("test")
}

impl Visit<'_> for Sources {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if is_for_tests(&module.attrs) || module.ident == "fuzzing" || module.ident == "testing" {
            return;
        }
        visit::visit_item_mod(self, module);
    }

    fn visit_item_struct(&mut self, item: &syn::ItemStruct) {
        self.types.add(DeriveInput::from(item.clone()), self.has_postcard);
    }

    fn visit_item_enum(&mut self, item: &syn::ItemEnum) {
        if let Some(rule) = options(&item.attrs, "display").get("rename_all") {
            let words = item.variants.iter().map(|v| wire_name(&v.ident, &BTreeMap::new(), Some(rule)));
            self.lines.extend(words.map(|word| format!("writes {word}")));
        }
        self.types.add(DeriveInput::from(item.clone()), self.has_postcard);
    }

    fn visit_item_type(&mut self, item: &syn::ItemType) {
        self.types.aliases.push(item.clone());
    }

    fn visit_item_impl(&mut self, item: &syn::ItemImpl) {
        let name = item.trait_.as_ref().map(|(path, _)| &path.segments.last().unwrap().ident);
        if let Some(name) = name.filter(|name| *name == "Serialize" || *name == "Deserialize") {
            self.lines.insert(format!("{} has its own {name}", item.self_ty.to_token_stream()));
        }
        visit::visit_item_impl(self, item);
    }

    fn visit_item_const(&mut self, item: &syn::ItemConst) {
        // Tables and included files are mostly what trine tells a database.
        if matches!(*item.expr, Expr::Lit(_) | Expr::Call(_)) {
            names(&item.expr).iter().for_each(|name| self.count(format!("const {name}")));
        }
    }

    fn visit_impl_item_const(&mut self, item: &syn::ImplItemConst) {
        self.visit_item_const(&syn::parse2(item.to_token_stream()).unwrap());
    }

    fn visit_arm(&mut self, arm: &syn::Arm) {
        match &arm.pat {
            syn::Pat::Guard(guarded) => self.add_names("reads", &guarded.pat),
            pattern => self.add_names("reads", pattern),
        }
        if let Expr::Lit(word) = &*arm.body {
            self.add_names("writes", &word.lit);
        }
        visit::visit_arm(self, arm);
    }

    fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
        match (call.method.to_string().as_str(), &Vec::from_iter(&call.args)[..]) {
            ("join" | "with_extension" | "with_file_name", [name]) => self.add_names("path", name),
            ("insert", [key, _]) => self.add_names("key", key),
            ("route", [path, handlers]) => {
                for word in handlers.to_token_stream().into_iter().map(|token| token.to_string()) {
                    if ["get", "post", "put", "patch", "delete", "any"].contains(&word.as_str()) {
                        self.add_names(&format!("route {word}"), path);
                    }
                }
            }
            _ => {}
        }
        visit::visit_expr_method_call(self, call);
    }

    fn visit_macro(&mut self, called: &syn::Macro) {
        let is_json = called.path.segments.last().unwrap().ident == "json";
        match called.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated) {
            Ok(arguments) if !is_json => arguments.iter().for_each(|argument| self.visit_expr(argument)),
            _ => {
                let text = called.tokens.to_string();
                let hides_type = text.contains("Serialize") || text.contains("Deserialize");
                assert!(!hides_type, "declare this serialized type outside a macro, to pin it: {text}");
                self.add_objects(called.tokens.clone(), is_json);
            }
        }
    }
}
