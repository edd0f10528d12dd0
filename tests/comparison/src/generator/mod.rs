//! What the load generators for etcd and ZooKeeper share. They have the flags, the engine and the report of
//! `rollcall bench`, so the results can be compared.

mod load;
mod program;
mod target;

pub use load::{Content, LASTING_TTL, SERVICES, documents, lasting_documents, load, ms, run_name};
pub use program::Options;
pub use target::Target;
