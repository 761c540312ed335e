//! The results of one day: bench/results/DATE.json, and the same results as DATE.md.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use trine_tests::cluster::trine_version;

use crate::machine::Machine;

/// The results of one kind of measurement.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Section {
    /// What was done, in a few sentences.
    pub(crate) how: String,
    /// The table's head.
    pub(crate) head: Vec<String>,
    /// The table's rows.
    pub(crate) rows: Vec<Vec<String>>,
    /// All numbers behind the table.
    pub(crate) data: serde_json::Value,
}

/// A section, and the build that was measured. The sections of one day can come from several builds.
#[derive(Serialize, Deserialize)]
struct SavedSection {
    /// The output of `trine --version`.
    #[serde(default)]
    build: String,
    #[serde(flatten)]
    section: Section,
}

#[derive(Serialize, Deserialize)]
struct ResultsFile {
    machine: Machine,
    sections: BTreeMap<String, SavedSection>,
}

/// The results of one day. A new measurement replaces only its own section.
pub(crate) struct Results {
    json: PathBuf,
    /// The build that this run measures.
    build: String,
    file: ResultsFile,
}

impl Results {
    /// Opens today's results.
    pub(crate) fn open(dir: &Path) -> Result<Self> {
        fs::create_dir_all(dir).with_context(|| format!("making {}", dir.display()))?;
        let json = dir.join(format!("{}.json", jiff::ZonedDateTime::now().date()));
        let sections = match fs::read_to_string(&json) {
            Ok(text) => {
                serde_json::from_str::<ResultsFile>(&text)
                    .with_context(|| json.display().to_string())?
                    .sections
            }
            Err(_) => BTreeMap::new(),
        };
        let file = ResultsFile { machine: Machine::describe(), sections };
        Ok(Self { json, build: trine_version(), file })
    }

    /// The path of the Markdown file.
    pub(crate) fn markdown(&self) -> PathBuf {
        self.json.with_extension("md")
    }

    /// Prints a section, and writes it to both files.
    pub(crate) fn save(&mut self, name: &str, section: Section) -> Result<()> {
        println!("\n{name}\n{}\n{}", section.how, table(&section));
        let saved = SavedSection { build: self.build.clone(), section };
        self.file.sections.insert(name.to_owned(), saved);
        let mut text = format!("# Measured {}\n\n{}\n", self.date(), self.file.machine.line());
        for (name, SavedSection { build, section }) in &self.file.sections {
            text.push_str(&format!("\n## {name}\n\n{}\n\nBuild: {build}\n\n{}", section.how, table(section)));
        }
        fs::write(&self.json, serde_json::to_string_pretty(&self.file)? + "\n")?;
        fs::write(self.markdown(), text).with_context(|| format!("writing {}", self.markdown().display()))
    }

    fn date(&self) -> String {
        self.json.file_stem().map(|s| s.to_string_lossy().into_owned()).unwrap_or_default()
    }
}

/// Formats the section's table as Markdown, with aligned columns.
fn table(section: &Section) -> String {
    let rows: Vec<&Vec<String>> = std::iter::once(&section.head).chain(&section.rows).collect();
    let widths: Vec<usize> = (0..section.head.len())
        .map(|c| rows.iter().filter_map(|r| r.get(c)).map(|s| s.chars().count()).max().unwrap_or(0))
        .collect();
    let line = |row: &[String]| {
        let cells: Vec<String> = widths
            .iter()
            .enumerate()
            .map(|(c, w)| format!("{:<w$}", row.get(c).map_or("", String::as_str), w = *w))
            .collect();
        format!("| {} |\n", cells.join(" | "))
    };
    let rule: Vec<String> = widths.iter().map(|w| "-".repeat(*w)).collect();
    let mut out = line(&section.head) + &line(&rule);
    section.rows.iter().for_each(|r| out.push_str(&line(r)));
    out
}
