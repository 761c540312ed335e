//! Names AppArmor when a server may not open its files. The profiles of MySQL's packages for Debian and
//! Ubuntu allow only MySQL's own folders.

use std::path::Path;

use trine_engine_core::EngineError;

use crate::state::Mysql;

impl Mysql {
    /// Returns the error for a failed server with this output, if AppArmor may be the cause.
    pub(crate) fn apparmor_error(&self, output: &str) -> Option<EngineError> {
        let server = self.binaries.server().canonicalize().ok()?;
        let why = advice(Path::new("/etc/apparmor.d"), &server, &self.paths.dir, output)?;
        Some(EngineError::StartRefused { why, log: output.to_owned() })
    }
}

fn advice(profiles: &Path, server: &Path, dir: &Path, output: &str) -> Option<String> {
    if !["Permission denied", "open required defaults file"].iter().any(|text| output.contains(text)) {
        return None;
    }
    let by_path = server.to_str()?.trim_start_matches('/').replace('/', ".");
    // Some packages have a profile with nothing but comments.
    let has_rules = |name: &&str| std::fs::read(profiles.join(name)).is_ok_and(|text| text.contains(&b'{'));
    let name = [by_path.as_str(), server.file_name()?.to_str()?].into_iter().find(has_rules)?;
    let (profiles, dir) = (profiles.display(), dir.display());
    Some(format!(
        "AppArmor may keep it from its files: add the line `\"{dir}/**\" rwk,` to {profiles}/local/{name}, \
         and run `apparmor_parser -r {profiles}/{name}`"
    ))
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
    }
}
