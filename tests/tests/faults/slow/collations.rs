//! Copies whose libraries sort text in another way.
