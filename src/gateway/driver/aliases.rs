//! Further names of a client. Each is a registration of its own, and its end is the end of the
//! client.

use std::slice;
use std::sync::Arc;

use switchboard_deadline::Deadline;
use switchboard_directory::{Policy, Reason};
use switchboard_push::view::Confirmation;
use tokio::sync::oneshot;

use super::{Connection, DisconnectCause, Step, closing};
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::{ClientInfo, Handle};
use crate::session::registrar::RegistrarCommand;
use crate::upstream;

/// Close code for the upstream service when a client gives up a name.
const NORMAL_CLOSURE: u16 = 1000;

/// Aliases of a client.
#[derive(Debug, Default)]
pub(super) struct Aliases {
    all: Vec<Arc<Handle>>,
    /// Whether the directory lists only the aliases.
    are_listed: bool,
}

impl<T> Connection<'_, T> {
    /// All registrations of the client, the first one first.
    pub(super) fn registrations(&self) -> impl Iterator<Item = &Arc<Handle>> {
        [&self.handle]
            .into_iter()
            .chain(self.aliases.iter().flat_map(|aliases| &aliases.all))
    }

    /// Registrations that stand for the client towards services.
    pub(crate) fn listed(&self) -> &[Arc<Handle>] {
        match &self.aliases {
            Some(aliases) if aliases.are_listed => &aliases.all,
            _ => slice::from_ref(&self.handle),
        }
    }

    /// Reason for which one of the registrations is closing.
    pub(super) fn close_reason(&self) -> Option<CloseReason> {
        self.registrations()
            .find_map(|registration| registration.close_reason())
    }

    /// Registers a further name, and waits until every push finds it.
    pub(crate) async fn add_alias(&mut self, who: ClientInfo, policy: Policy) -> Step<Arc<Handle>> {
        let driver = self.driver;
        let alias = Arc::new(self.handle.alias(who, policy));
        self.aliases.get_or_insert_default();
        driver.register(&alias, Vec::new())?;

        let notice = loop {
            if let Some(close_reason) = alias.close_reason().or_else(|| self.close_reason()) {
                let end = DisconnectCause::Closed(close_reason);
                driver.withdraw(alias, closing::reason(&end)).await;
                return Err(end);
            }
            match alias.take_notice() {
                Some(notice) => break notice,
                None => self.handle.woken().await,
            }
        };

        let all = &mut self.aliases.get_or_insert_default().all;
        // Most clients have one alias, and a plain `push` would allocate room for four.
        all.reserve_exact(1);
        all.push(Arc::clone(&alias));

        let confirmation = Confirmation {
            revision: notice.revision,
            users: slice::from_ref(&alias.client.user),
            topics: &[],
        };
        confirmation
            .until_reachable(driver.replica(), driver.limits().welcome_wait)
            .await;

        // The wait has consumed wake-ups.
        self.handle.wake();
        Ok(alias)
    }

    /// Lists a client under a further name. The first one replaces its present name, so that the
    /// client still counts once. Its subscriptions stay with the first handle, and lose no message.
    pub(crate) async fn list_as(&mut self, who: ClientInfo, policy: Policy) -> Step<Arc<Handle>> {
        let upstream = self.driver.upstream.as_ref();
        let alias = self.add_alias(who, policy).await?;

        let aliases = self.aliases.get_or_insert_default();
        if !aliases.are_listed {
            aliases.are_listed = true;
            upstream::disconnected(upstream, &self.handle, Reason::Closed, || NORMAL_CLOSURE);

            let (done, replaced) = oneshot::channel();
            let command = RegistrarCommand::ReplaceByAlias {
                former: Arc::clone(&self.handle),
                alias: Arc::clone(&alias),
                done,
            };
            // Without a registrar the gateway is ending.
            let _ = self.driver.peers.commands.send(command).await;
            // A slower directory lists both names for a while, and pushes reach the client anyway.
            let _ = Deadline::after(self.driver.limits().commit_wait)
                .limit(replaced)
                .await;
        }

        upstream::announced(upstream, &alias, None);
        Ok(alias)
    }

    /// Unregisters the listed names after the first that are not `needed`.
    pub(crate) async fn keep_names(&mut self, needed: impl Fn(&str) -> bool) {
        let Some(aliases) = self.aliases.as_mut().filter(|aliases| aliases.are_listed) else {
            return;
        };

        let unneeded: Vec<_> = aliases
            .all
            .extract_if(1.., |alias| !needed(&alias.client.user))
            .collect();
        for alias in unneeded {
            upstream::disconnected(
                self.driver.upstream.as_ref(),
                &alias,
                Reason::Closed,
                || NORMAL_CLOSURE,
            );
            self.driver.withdraw(alias, Reason::Closed).await;
        }
    }
}
