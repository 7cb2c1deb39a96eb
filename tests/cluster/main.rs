//! Tests of whole clusters of real processes, through public interfaces only.

#![expect(unreachable_pub, reason = "a test exports nothing; pub says what the harness offers")]
#![expect(clippy::unwrap_used, reason = "in a test, a panic is the verdict")]

mod apps;
mod bridges;
mod chaos;
mod churn;
mod clients;
mod clocks;
mod command_line;
mod console;
mod control;
mod disk;
mod drain;
mod everyday;
mod examples;
mod failures;
mod following;
mod full;
mod global_names;
mod goim;
mod goim_http;
mod harness;
mod history;
mod javascript;
mod limits;
mod links;
mod logout;
mod members;
mod openapi;
mod overload;
mod ownership;
mod playground;
mod proxies;
mod pusher;
mod refusals;
mod replicas;
mod requests;
mod restore;
mod resume;
mod sdk;
mod security;
mod services;
mod settings;
mod soak;
mod state;
mod stop;
mod tenancy;
mod tokens;
mod topics;
mod twins;
mod upstream;
mod waiting;
mod webhooks;
mod workers;
