//! Reads the rules for logins of a running PostgreSQL.

use trine_engine_postgres::{CHOOSE_RULES, former_rules};

use crate::error::{MoveInError, answer};
use crate::server::Server;

/// The lines of `pg_hba.conf`, and whether each is for the superuser of this session alone.
const LINES: &str = r#"select concat_ws(' ', coalesce(type, 'line ' || line_number), (select string_agg(NAME,
    ',') from unnest(database) n), (select string_agg(NAME, ',') from unnest(user_name) n), address, netmask,
    auth_method, case when cardinality(options) > 0 then 'with=options' end), user_name =
    array[session_user::text] and current_setting('is_superuser') = 'on' from pg_hba_file_rules"#;
const NAME: &str =
    r#"case when n ~ '^\+?[\w.$-]+$' then n else regexp_replace(n, '^(\+?)(.*)$', '\1"\2"') end"#;

impl Server {
    /// The value of `engine.hba` that keeps out whom this server keeps out, or else why a person must choose
    /// one. `with_superuser`: whether this session's role can log in afterwards, if it is a superuser.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn access_rules(
        &self,
        with_superuser: bool,
    ) -> Result<Result<Vec<String>, String>, MoveInError> {
        if self.dialect.is_some() {
            return Ok(Ok(Vec::new()));
        }
        let mut session = self.open(None).await?;
        let me = session.row(format!("select {NAME} from (select session_user::text n) x")).await?.text(0);
        let Ok(rows) = answer(session.rows(LINES.replace("NAME", NAME)).await)? else {
            return Ok(Err(format!(
                "{me} may not read its pg_hba.conf: in the database of the URL, grant it select on \
                 pg_hba_file_rules, and execute on function pg_hba_file_rules. Or {CHOOSE_RULES}"
            )));
        };
        let lines = rows.iter().filter(|row| with_superuser || !row.is_true(1));
        let lines: Vec<_> = lines.map(|row| row.text(0)).collect();
        Ok(former_rules(lines.iter().map(String::as_str), Some(&me)))
    }
}
