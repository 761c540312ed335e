//! No session of PostgreSQL is told of something that a failover takes back.
