//! Names AppArmor when a server may not open its files. The profiles of the packages for Debian and Ubuntu
//! allow only the database's own folders.

use std::path::Path;

use trine_engine_core::EngineError;

use crate::Dialect;
use crate::binaries::MysqlBinaries;
use crate::state::Mysql;

const PROFILES: &str = "/etc/apparmor.d";

/// Says what to do if AppArmor confines the server, and its profile has no rule for the node's folder `dir`.
#[must_use]
pub fn apparmor_advice(dialect: Dialect, bin_dir: Option<&Path>, dir: &Path) -> Option<String> {
    std::fs::read("/sys/module/apparmor/parameters/enabled").ok().filter(|on| on.starts_with(b"Y"))?;
    let server = MysqlBinaries::find(dialect.programs(), bin_dir).ok()?.server().canonicalize().ok()?;
    missing_rule(Path::new(PROFILES), &server, dir)
}

fn missing_rule(profiles: &Path, server: &Path, dir: &Path) -> Option<String> {
    let name = profile_name(profiles, server)?;
    let file = |folder: &str| profiles.join(folder).join(&name);
    let texts = ["", "local"].map(|folder| std::fs::read_to_string(file(folder)).unwrap_or_default());
    let allows = |line: &str| {
        let rule = line.trim().trim_start_matches("owner ").trim_start_matches('"').split_once("/**");
        rule.is_some_and(|(folder, rights)| dir.starts_with(folder) && rights.contains('w'))
    };
    // The flags of a child profile, such as MariaDB's for `dash`, do not apply to the server.
    let mut code = texts.iter().flat_map(|text| text.lines()).filter_map(|line| line.split('#').next());
    let outer = code.find(|line| line.trim_end().ends_with('{')).unwrap_or_default();
    let complains = outer.split_once('(').is_some_and(|(_, flags)| flags.contains("complain"));
    let is_off = complains || file("disable").exists() || file("force-complain").exists();
    (!is_off && !texts.iter().flat_map(|text| text.lines()).any(allows)).then(|| remedy(profiles, &name, dir))
}

impl Mysql {
    /// Returns the error for a failed server with this output, if AppArmor may be the cause.
    pub(crate) fn apparmor_error(&self, output: &str) -> Option<EngineError> {
        let server = self.binaries.server().canonicalize().ok()?;
        let mut why = advice(Path::new(PROFILES), &server, &self.paths.dir, output)?;
        let disks = self.paths.log_disk.iter().chain(&self.paths.temp_disk).chain([&self.paths.home]);
        for disk in disks.filter_map(|disk| disk.canonicalize().ok()) {
            if !disk.starts_with(&self.paths.dir) {
                why = format!("{why}; {} needs such a line, too", disk.display());
            }
        }
        Some(EngineError::StartRefused { why, log: output.to_owned() })
    }
}

fn advice(profiles: &Path, server: &Path, dir: &Path, output: &str) -> Option<String> {
    if !["Permission denied", "open required defaults file"].iter().any(|text| output.contains(text)) {
        return None;
    }
    Some(remedy(profiles, &profile_name(profiles, server)?, dir))
}

fn profile_name(profiles: &Path, server: &Path) -> Option<String> {
    let by_path = server.to_str()?.trim_start_matches('/').replace('/', ".");
    // Some packages have a profile with nothing but comments.
    let has_rules = |name: &&str| std::fs::read(profiles.join(name)).is_ok_and(|text| text.contains(&b'{'));
    [by_path.as_str(), server.file_name()?.to_str()?].into_iter().find(has_rules).map(str::to_owned)
}

fn remedy(profiles: &Path, name: &str, dir: &Path) -> String {
    let (profiles, dir) = (profiles.display(), dir.display());
    format!(
        "AppArmor may keep it from its files: add the line `\"{dir}/**\" rwk,` to {profiles}/local/{name}, \
         and run `apparmor_parser -r {profiles}/{name}`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_names_the_rule_if_the_server_has_a_profile() {
        const DENIED: &str = "mysqld: [ERROR] Failed to open required defaults file: /n1/conf/my.cnf";
        let profiles = tempfile::tempdir().unwrap();
        let of = |output| advice(profiles.path(), Path::new("/usr/sbin/mysqld"), Path::new("/n1"), output);
        assert_eq!(of(DENIED), None);
        std::fs::write(profiles.path().join("usr.sbin.mysqld"), "/usr/sbin/mysqld {\n}\n").unwrap();
        let said = of(DENIED).unwrap();
        assert!(said.contains("\"/n1/**\" rwk,") && said.contains("/local/usr.sbin.mysqld"), "{said}");
        assert_eq!(of("unknown variable"), None);
        std::fs::create_dir(profiles.path().join("local")).unwrap();
        for (rule, is_missing) in [("# /n1/** rwk,", true), ("/n/** rwk,", true), ("\"/n1/**\" rwk,", false)]
        {
            std::fs::write(profiles.path().join("local/usr.sbin.mysqld"), rule).unwrap();
            let said = missing_rule(profiles.path(), Path::new("/usr/sbin/mysqld"), Path::new("/n1"));
            assert_eq!(said.is_some(), is_missing, "{rule}");
        }
    }

    #[test]
    fn only_the_flags_of_the_outer_profile_count() {
        let profiles = tempfile::tempdir().unwrap();
        for (flags, is_missing) in [("attach_disconnected", true), ("attach_disconnected, complain", false)] {
            let lines = [
                "# profile mariadbd flags=(complain) {",
                &format!("profile mariadbd /usr/sbin/mariadbd flags=({flags}) {{"),
                "  profile /usr/bin/dash flags=(complain) {",
                "  }",
                "}",
            ]
            .join("\n");
            std::fs::write(profiles.path().join("mariadbd"), lines).unwrap();
            let said = missing_rule(profiles.path(), Path::new("/usr/sbin/mariadbd"), Path::new("/n1"));
            assert_eq!(said.is_some_and(|said| said.contains("/local/mariadbd")), is_missing, "{flags}");
        }
    }
}
