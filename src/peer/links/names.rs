//! Host names of other processes, with their last addresses.
//!
//! One failed machine can take a leader and the name server together. So a connection goes to the
//! last addresses of a name whose lookup fails or hangs; the hello shows who answers there. Every
//! connection still asks for the name first, so a process that has moved is found at once.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, Shared};
use switchboard_deadline::Deadline;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::{self, CONNECT_TIMEOUT, Stream, has_host_name};
use tokio::time::Instant;

use super::address_choice::{AddressChoice, AddressOrder};

/// Longest wait for the lookup of a name that has last addresses. The lookup goes on, and serves
/// later connections.
const LOOKUP_WAIT: Duration = Duration::from_millis(200);

/// Age of a lookup from which [`Names::refresh`] repeats it.
const REFRESH_AFTER: Duration = Duration::from_secs(10);

/// Most lookups that a refresh keeps running. Each occupies a thread.
const REFRESHES_MAX: usize = 16;

/// Time without a lookup after which a name is forgotten.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

/// Results of one lookup, as `ip:port`.
type Addresses = Arc<[String]>;

type Lookup = Shared<BoxFuture<'static, Result<Addresses, Arc<io::Error>>>>;

/// Lookups by `host:port`. A name has one lookup at a time, so a silent name server costs one
/// thread for each name.
#[derive(Debug, Default)]
pub(super) struct Names(Lock<HashMap<String, Name>>);

#[derive(Debug)]
struct Name {
    /// Result of the latest lookup that succeeded.
    last: Option<Addresses>,
    running: Option<Lookup>,
    /// Start of the latest lookup.
    began: Instant,
    is_failing: bool,
    choice: AddressChoice,
}

/// Lookup of a name, and the addresses to use if it fails.
struct PendingLookup {
    lookup: Lookup,
    began: Instant,
    last: Option<Addresses>,
}

impl Names {
    /// Connects to `address` (`host:port`), within [`CONNECT_TIMEOUT`].
    pub(super) async fn connect(&self, address: &str) -> io::Result<Stream> {
        if !has_host_name(address) {
            return net::connect(address).await;
        }

        let deadline = Deadline::after(CONNECT_TIMEOUT);
        let PendingLookup {
            lookup,
            began,
            last,
        } = self.look_up(address);
        let wait = if last.is_some() {
            Deadline::since(began, LOOKUP_WAIT)
        } else {
            deadline
        };
        let found = wait.limit(lookup).await;
        if let Some(name) = self.0.lock().get_mut(address) {
            name.settle(address);
        }

        let why = match found {
            Ok(Ok(addresses)) => {
                return deadline
                    .limit(self.connect_any(address, &addresses))
                    .await?;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => String::from("the lookup of its name gets no answer"),
        };
        let Some(last) = last else {
            return Err(io::Error::other(why));
        };

        let connected = deadline
            .limit(self.connect_any(address, &last))
            .await
            .unwrap_or_else(|late| Err(late.into()));
        // The process may have moved, so a refusal there must not pass for its end.
        connected.map_err(|error| {
            io::Error::other(format!(
                "{why}; at its last address {}: {error}",
                last.join(", ")
            ))
        })
    }

    /// Connects to the first of a name's addresses that accepts.
    async fn connect_any(&self, name: &str, addresses: &[String]) -> io::Result<Stream> {
        let order = self.with(name, |known| known.choice.order(addresses));
        let AddressOrder { usual, last_resort } = order.unwrap_or_else(|| AddressOrder {
            usual: addresses.to_vec(),
            last_resort: Vec::new(),
        });

        let (stream, reached) = net::connect_to_first(&usual, &last_resort).await?;
        self.with(name, |known| known.choice.note_connection(reached));
        Ok(stream)
    }

    /// See [`Routes::doubt`](super::Routes::doubt).
    pub(super) fn doubt(&self, name: &str, began: Instant) -> bool {
        let doubt = |known: &mut Name| {
            let addresses = known.last.as_deref().unwrap_or_default();
            known.choice.doubt(addresses, began)
        };
        self.with(name, doubt).unwrap_or(false)
    }

    /// See [`Routes::with_addresses`](super::Routes::with_addresses).
    pub(super) fn with_addresses(&self, message: String) -> String {
        let words = message.split([' ', '(', ')', ',', ';', '"']);
        let words = BTreeSet::from_iter(words.map(|word| word.trim_end_matches([':', '.'])));

        let leads = words.into_iter().filter_map(|word| {
            let addresses = self.with(word, |known| known.last.clone())??;
            Some(format!("{word} leads to {}", addresses.join(" and ")))
        });
        let leads = Vec::from_iter(leads);
        if leads.is_empty() {
            return message;
        }
        format!("{message} (here {})", leads.join(", "))
    }

    fn with<T>(&self, name: &str, change: impl FnOnce(&mut Name) -> T) -> Option<T> {
        self.0.lock().get_mut(name).map(change)
    }

    /// Looks up the names among `addresses` that are new or due, without waiting for the results.
    pub(super) fn refresh(&self, addresses: &[String]) {
        let mut names = self.0.lock();
        names.retain(|address, name| {
            name.settle(address);
            name.began.elapsed() < FORGOTTEN_AFTER
        });

        let running = names.values().filter(|name| name.running.is_some()).count();
        let mut due: Vec<(Option<Instant>, &String)> = addresses
            .iter()
            .filter(|address| has_host_name(address))
            .map(|address| (names.get(address).map(|name| name.began), address))
            .filter(|(began, _)| began.is_none_or(|began| began.elapsed() >= REFRESH_AFTER))
            .collect();
        drop(names);

        due.sort_by_key(|(began, _)| *began);
        for (_, address) in due.into_iter().take(REFRESHES_MAX.saturating_sub(running)) {
            // The first poll hands the lookup to a thread.
            let _ = self.look_up(address).lookup.now_or_never();
        }
    }

    /// Running lookup of a name, or a new one, with its start and the last addresses.
    fn look_up(&self, address: &str) -> PendingLookup {
        let mut names = self.0.lock();
        let unknown = || Name {
            last: None,
            running: None,
            began: Instant::now(),
            is_failing: false,
            choice: AddressChoice::default(),
        };
        let name = names.entry(address.to_owned()).or_insert_with(unknown);
        name.settle(address);

        let lookup = name.running.get_or_insert_with(|| {
            name.began = Instant::now();
            net::resolve(address.to_owned())
                .map(|found| found.map(Addresses::from).map_err(Arc::new))
                .boxed()
                .shared()
        });
        PendingLookup {
            lookup: lookup.clone(),
            began: name.began,
            last: name.last.clone(),
        }
    }
}

impl Name {
    /// Takes the result of the running lookup, if that has ended.
    fn settle(&mut self, address: &str) {
        let Some(found) = self.running.clone().and_then(FutureExt::now_or_never) else {
            return;
        };

        self.running = None;
        let was_failing = std::mem::replace(&mut self.is_failing, found.is_err());
        match (found, &self.last) {
            (Ok(found), last) if last.as_ref() != Some(&found) => {
                tracing::debug!(%address, ?found, "a name has new addresses");
                self.last = Some(found);
            }
            (Err(error), Some(last)) if !was_failing => {
                tracing::warn!(
                    %address,
                    ?last,
                    %error,
                    "a name does not resolve; its last addresses stay in use"
                );
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use switchboard_runtime::net::Listener;

    use super::*;

    const NAME: &str = "node.invalid:7200";

    /// Names with a lookup of [`NAME`] that never ends.
    fn hanging(last: Option<String>) -> Names {
        let running = Some(std::future::pending().boxed().shared());
        let name = Name {
            last: last.map(|last| [last].into()),
            running,
            began: Instant::now(),
            is_failing: false,
            choice: AddressChoice::default(),
        };
        Names(Lock::new(HashMap::from([(NAME.to_owned(), name)])))
    }

    #[tokio::test]
    async fn a_refusal_at_the_last_address_proves_nothing() {
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let names = hanging(Some(listener.address().to_string()));
        names.connect(NAME).await.unwrap();
        drop(listener);
        let error = names.connect(NAME).await.unwrap_err();
        assert!(
            error.kind() == io::ErrorKind::Other && error.to_string().contains("last address"),
            "{error}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_that_nobody_needs_is_forgotten() {
        let names = hanging(None);
        assert!(
            names
                .connect(NAME)
                .await
                .unwrap_err()
                .to_string()
                .contains("no answer")
        );
        tokio::time::advance(FORGOTTEN_AFTER).await;
        names.refresh(&[String::from("127.0.0.1:7200"), String::from("[::1]:7200")]);
        assert!(names.0.lock().is_empty());
    }
}
