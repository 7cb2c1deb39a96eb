//! The program `switchboard`: its command line, its settings, and the processes of its roles.

pub mod cli;
pub mod command_line;
pub mod config;
mod file_owner;
mod founding;
#[cfg(any(feature = "fuzzing", all(test, feature = "testing")))]
#[doc(hidden)]
pub mod fuzz;
mod housekeeping;
mod installation;
#[doc(hidden)]
pub mod process_list;
pub mod roles;
pub mod shutdown;
mod start_files;
