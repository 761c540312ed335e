//! Makes the page `tests/messages.md`.
//!
//! Every string with several words counts as a text, unless a rule here leaves it out. So a mistake in the
//! rules shows as a needless line on the page, and a new text needs no new rule.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use syn::parse::{ParseStream, Parser as _};
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, Ident, LitStr, Macro, Pat};

use super::WRITE;

/// The beginning of `tests/messages.md`. The command follows.
const MESSAGES: &str = "\
# Messages

The texts that trine shows to people, without the help of the commands. Read this page to check
their wording. `{…}` stands for a value. Some texts are only a part of a message.

A test makes this page from the sources, and fails if a text has changed since. Do not edit the page: write it
anew with this command.
";

/// The files and folders of the sources that only tests use.
const TEST_MODULES: [&str; 3] = ["tests", "testing", "fuzzing"];

/// The macros and methods whose strings are for developers, or are searched for in other texts.
const NOT_SHOWN: &str = "assert assert_eq assert_ne contains debug debug_assert debug_assert_eq ends_with \
    expect find matches panic rsplit_once split split_once starts_with strip_prefix strip_suffix trace \
    unreachable";

/// The patterns of strings that are code. The file explains them.
const CODE: &str = include_str!("code-patterns.txt");

fn is_code(text: &str) -> bool {
    let text = format!("^{}$", text.trim());
    let patterns = CODE.lines().filter(|line| !line.starts_with('#')).flat_map(|line| line.split('|'));
    let is_advice = patterns.clone().filter_map(|p| p.strip_prefix('!')).any(|p| text.contains(p));
    !is_advice && patterns.filter(|p| !p.is_empty()).any(|p| text.contains(p))
}

fn is_shown(called: &Ident) -> bool {
    !NOT_SHOWN.split(' ').any(|name| called == name)
}

/// The texts of a file, in their order.
#[derive(Default)]
struct Texts {
    found: Vec<String>,
    /// Whether the visit is inside a log message, where a single word is a text too.
    in_log: bool,
}

impl Texts {
    /// Visits all expressions in the arguments of a macro or an attribute, whatever stands between them.
    fn visit_arguments(&mut self, input: ParseStream) -> syn::Result<()> {
        while !input.is_empty() {
            if input.fork().parse::<Expr>().is_ok() {
                self.visit_expr(&input.parse()?);
                continue;
            }
            if let Some(literal) = input.parse::<Option<LitStr>>()? {
                self.visit_lit_str(&literal);
                continue;
            }
            if let Some((inside, ..)) = input.cursor().any_group() {
                (|inner: ParseStream| self.visit_arguments(inner)).parse2(inside.token_stream())?;
            }
            input
                .step(|at| at.token_tree().map(|(_, rest)| ((), rest)).ok_or_else(|| at.error("the end")))?;
        }
        Ok(())
    }
}

impl Visit<'_> for Texts {
    fn visit_lit_str(&mut self, literal: &LitStr) {
        let text = literal.value();
        if is_code(&text) {
            return;
        }
        for line in text.lines().map(str::trim) {
            // A line such as `{}: {}` only arranges values.
            let has_words = line.split(['{', '}']).step_by(2).any(|part| part.contains(char::is_alphabetic));
            let is_name = !line.contains(' ') && !self.in_log;
            if has_words && !is_name && !self.found.iter().any(|known| known == line) {
                self.found.push(line.to_owned());
            }
        }
    }

    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if !TEST_MODULES.iter().any(|name| module.ident == name) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_attribute(&mut self, attribute: &Attribute) {
        if attribute.path().is_ident("error") || attribute.path().is_ident("serde") {
            attribute.parse_args_with(|input: ParseStream| self.visit_arguments(input)).unwrap();
        }
    }

    fn visit_macro(&mut self, called: &Macro) {
        let name = &called.path.segments.last().unwrap().ident;
        if is_shown(name) {
            let outside = self.in_log;
            self.in_log = name == "info" || name == "warn" || name == "error";
            called.parse_body_with(|input: ParseStream| self.visit_arguments(input)).unwrap();
            self.in_log = outside;
        }
    }

    fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
        if is_shown(&call.method) {
            visit::visit_expr_method_call(self, call);
        } else {
            self.visit_expr(&call.receiver);
        }
    }

    // The strings of a pattern are not shown.
    fn visit_pat(&mut self, _: &Pat) {}
}

fn texts_of(source: &str) -> syn::Result<Vec<String>> {
    let mut texts = Texts::default();
    texts.visit_file(&syn::parse_file(source)?);
    Ok(texts.found)
}

fn sorted_entries(folder: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Returns the source files at a path, without those of tests. The table of metrics has its own page.
fn sources(path: PathBuf) -> Vec<PathBuf> {
    let is_test = TEST_MODULES.iter().any(|name| path.with_extension("").ends_with(name));
    if is_test || path.ends_with("metrics/src/table.rs") {
        Vec::new()
    } else if path.is_dir() {
        sorted_entries(&path).into_iter().flat_map(sources).collect()
    } else {
        Vec::from_iter(path.extension().is_some_and(|e| e == "rs").then_some(path))
    }
}

/// Returns the page that fits the sources.
pub(super) fn page(root: &Path) -> String {
    let mut page = format!("{MESSAGES}\n    {WRITE}\n");
    for folder in sorted_entries(&root.join("crates")) {
        // Only tests use the checks of histories.
        if folder.ends_with("history") {
            continue;
        }
        for path in sources(folder.join("src")) {
            let file = path.strip_prefix(root).unwrap().display();
            let texts =
                texts_of(&fs::read_to_string(&path).unwrap()).unwrap_or_else(|e| panic!("{file}: {e}"));
            if !texts.is_empty() {
                writeln!(page, "\n## {file}\n\n- {}", texts.join("\n- ")).unwrap();
            }
        }
    }
    page
}

#[test]
fn texts_are_found_whatever_the_names_around_them() {
    let source = r#"
        /// A comment.
        const A: &str = "in a constant";
        fn b() {
            c("select 1 from t", "name", "first line\nsecond line").expect("for developers");
            json!({ "key": "in a macro" });
            select! { _ = d() => warn!(%e, "stopping"), _ = f() => debug!("for developers") }
        }
        mod tests { const G: &str = "in a test"; }
    "#;
    assert_eq!(
        texts_of(source).unwrap(),
        ["in a constant", "first line", "second line", "in a macro", "stopping"]
    );
}
