//! Disks that are full, hang, lose their files or return wrong data.

mod damaged_pages;
mod data;
pub(crate) mod hanging;
mod log_room;
mod logs;
mod lying;
mod own_files;
mod rebuild_room;
