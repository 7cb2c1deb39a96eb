//! Delivery of a script call to the master of its stream.
//!
//! A call that writes is sent again only after an answer which proves that it did not run.

use std::sync::Arc;
use std::time::Duration;

use redis::{RedisError, Value};
use switchboard_deadline::Deadline;
use switchboard_redis::{Dialer, Location};
use switchboard_wire::stored::StoreError;

use super::cluster::Cluster;
use super::errors::{self, NO_ANSWER, Unreachable, about, explained};
use super::master::Master;
use super::script::Call;
use super::session::Session;

/// Tries of a call without a pause between them: enough for two redirections and a missing script.
const PROMPT_TRIES: u32 = 4;

/// Pause before each further try.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Time that must be left for another try. A later one might end without a known outcome.
const RETRY_TIME_MIN: Duration = Duration::from_secs(1);

/// Connections to all masters of an address.
pub(super) enum Client {
    Single(Arc<Master>),
    Cluster(Cluster),
}

/// Way of the next try.
struct Route {
    master: Arc<Master>,
    /// Whether the master is still importing the slot.
    is_asking: bool,
    lacks_script: bool,
}

impl Client {
    /// Begins to connect.
    pub(super) fn start(dialer: &Dialer) -> Self {
        match &dialer.address().location {
            Location::Cluster(seeds) => Self::Cluster(Cluster::start(dialer, seeds.clone())),
            _ => Self::Single(Master::start(dialer, None)),
        }
    }

    pub(super) async fn master(
        &self,
        slot: u16,
        deadline: Deadline,
    ) -> Result<Arc<Master>, StoreError> {
        match self {
            Self::Single(master) => Ok(Arc::clone(master)),
            Self::Cluster(cluster) => cluster
                .master(slot, deadline)
                .await
                .map_err(|why| self.down(why)),
        }
    }

    pub(super) async fn masters(&self, deadline: Deadline) -> Result<Vec<Arc<Master>>, StoreError> {
        match self {
            Self::Single(master) => Ok(vec![Arc::clone(master)]),
            Self::Cluster(cluster) => cluster
                .masters(deadline)
                .await
                .map_err(|why| self.down(why)),
        }
    }

    pub(super) async fn run(
        &self,
        call: &Call<'_>,
        deadline: Deadline,
    ) -> Result<Value, StoreError> {
        let master = self.master(call.keys.slot(), deadline).await?;
        let mut route = Route {
            master,
            is_asking: false,
            lacks_script: false,
        };
        let mut tries = 0;

        loop {
            let session = route
                .master
                .session(deadline)
                .await
                .map_err(|why| self.down(why))?;
            if call.needs_safety {
                session.check_safety(&route.master.shown)?;
            }
            let error = match deadline
                .limit(session.send(call, route.is_asking, route.lacks_script))
                .await
            {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(error)) => error,
                Err(_) => return Err(StoreError::Unknown(about(&route.master.shown, NO_ANSWER))),
            };

            // A read changes nothing, so it may be repeated after a broken connection.
            let is_lost_read = call.is_read() && error.code().is_none() && tries == 0;
            let has_time = deadline.left() >= RETRY_TIME_MIN;
            let is_rerouted = self.reroute(&mut route, &session, &error);
            if !(is_rerouted || (is_lost_read && has_time)) {
                return Err(errors::of_call(&route.master.shown, &error));
            }
            // The error has proved that the call did not run, so its outcome is not `Unknown`.
            if !has_time {
                return Err(StoreError::Unavailable(about(
                    &route.master.shown,
                    &explained(&error),
                )));
            }

            tries += 1;
            if tries >= PROMPT_TRIES {
                Deadline::after(RETRY_PAUSE).passed().await;
            }
        }
    }

    /// Error for a master that is not reached. A Cluster may have replaced it.
    fn down(&self, why: Unreachable) -> StoreError {
        if let Self::Cluster(cluster) = self {
            cluster.request_refresh();
        }
        why.into()
    }

    /// Prepares another try, if the error proves that the call did not run and that one may help.
    fn reroute(&self, route: &mut Route, session: &Session, error: &RedisError) -> bool {
        if errors::lacks_script(error) {
            route.lacks_script = true;
            return true;
        }
        if errors::is_failover(error) {
            // The Sentinels, or the name of the host, may lead to the new master.
            session.connection.close();
            return true;
        }

        match (error.code(), self) {
            (Some("TRYAGAIN"), Self::Cluster(_)) => {}
            (Some(code @ ("MOVED" | "ASK")), Self::Cluster(cluster)) => {
                let target = error
                    .redirect_node()
                    .and_then(|(address, _)| cluster.redirected(&route.master, address));
                let Some(master) = target else { return false };
                route.master = master;
                route.is_asking = code == "ASK";
                cluster.request_refresh();
            }
            _ => return false,
        }
        true
    }
}
