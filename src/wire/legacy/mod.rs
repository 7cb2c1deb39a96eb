//! Translation for earlier releases, whose frames are positional and have no place for a new field.
//! The rest of the program knows neither their forms, nor the facts that they hide in other fields.
//!
//! - `custom_bodies`: deliveries to custom gateways that have no `kind`
//! - `forms`: types of these frames, under their released names
//! - `ids`: facts in the id of a message
//! - `links`: frames of deliveries, in the form that the version of a link needs
//! - `queries`: the same for queries
//! - `requests`: requests to directory nodes, as the first Rust SDKs name them

mod client_events;
mod custom_bodies;
pub(crate) mod forms;
mod ids;
mod links;
mod queries;
pub(crate) mod requests;

pub use custom_bodies::EmptyPush;
pub(crate) use ids::TailText;
pub use links::{CONNECTIONS_MAX, LinkAnswer, LinkRequest};
pub use queries::{QueryAnswer, QueryRequest};
