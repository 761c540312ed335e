//! PostgreSQL's unlogged tables in planned work.
