//! What ordinary sessions of MariaDB and MySQL must not be able to do to a copy.
