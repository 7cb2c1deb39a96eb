//! Order in which the addresses of one name are tried.

use std::time::Duration;

use tokio::time::Instant;

/// Time for which an address comes last after the wrong process has answered there.
const DOUBTED_FOR: Duration = Duration::from_secs(30);

/// Experience with the addresses of a name.
#[derive(Debug, Default)]
pub(super) struct AddressChoice {
    /// Address of the latest connection, with its time.
    latest: Option<(String, Instant)>,
    /// Addresses at which a link has failed after its connect, each with that time.
    doubted: Vec<(String, Instant)>,
}

/// Addresses of a name, the best first.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AddressOrder {
    pub(super) usual: Vec<String>,
    pub(super) last_resort: Vec<String>,
}

impl AddressChoice {
    /// Sorts addresses. The one that has worked comes first, and among doubted ones the oldest.
    pub(super) fn order(&mut self, addresses: &[String]) -> AddressOrder {
        self.doubted
            .retain(|(address, at)| at.elapsed() < DOUBTED_FOR && addresses.contains(address));

        let mut usual = addresses.to_vec();
        usual.retain(|address| !self.is_doubted(address));
        let latest = self.latest.as_ref().map(|(address, _)| address);
        usual.sort_by_key(|address| Some(address) != latest);

        let doubted = self.doubted.iter().map(|(address, _)| address.clone());
        AddressOrder {
            usual,
            last_resort: doubted.collect(),
        }
    }

    pub(super) fn note_connection(&mut self, address: &str) {
        self.latest = Some((address.to_owned(), Instant::now()));
    }

    /// Doubts the address to which an attempt has connected. Returns whether that is news, and
    /// another one of the `addresses` is left.
    pub(super) fn doubt(&mut self, addresses: &[String], began: Instant) -> bool {
        let Some((reached, _)) = self.latest.clone().filter(|(_, at)| *at >= began) else {
            return false;
        };
        // After the doubt of a concurrent attempt, the latest address may be the right one.
        if addresses.len() < 2 || self.doubted.iter().any(|(_, at)| *at > began) {
            return false;
        }

        let is_news = !self.is_doubted(&reached);
        self.doubted.retain(|(address, _)| *address != reached);
        self.doubted.push((reached, Instant::now()));
        is_news && !addresses.iter().all(|address| self.is_doubted(address))
    }

    fn is_doubted(&self, address: &str) -> bool {
        self.doubted.iter().any(|(doubted, _)| doubted == address)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn addresses_take_turns_until_one_works_and_a_late_failure_changes_nothing() {
        let all = ["a", "b", "c"].map(String::from);
        let mut choice = AddressChoice::default();
        let order = |choice: &mut AddressChoice| {
            let AddressOrder { usual, last_resort } = choice.order(&all);
            format!("{} {}", usual.concat(), last_resort.concat())
        };

        let began = Instant::now();
        assert!(!choice.doubt(&all, began), "nothing was reached");
        choice.note_connection("b");
        assert_eq!(order(&mut choice), "bac ");

        advance(Duration::from_millis(1)).await;
        assert!(choice.doubt(&all, began));
        choice.note_connection("c");
        assert!(!choice.doubt(&all, began));
        assert_eq!(order(&mut choice), "ca b");

        for (address, is_another_left, then) in [("c", true, "a bc"), ("a", false, " bca")] {
            choice.note_connection(address);
            assert_eq!(choice.doubt(&all, Instant::now()), is_another_left);
            assert_eq!(order(&mut choice), then);
        }

        advance(DOUBTED_FOR).await;
        assert_eq!(order(&mut choice), "abc ");
    }
}
