//! Supervision of the tasks that a bridge can't work without.

use tokio::task::JoinSet;

use crate::error::BrokerError;

pub(crate) type Tasks = JoinSet<Result<(), BrokerError>>;

/// Waits for `work`, unless one of the tasks fails or panics before.
pub(crate) async fn supervise<T>(
    tasks: &mut Tasks,
    work: impl Future<Output = T>,
) -> Result<T, BrokerError> {
    tokio::pin!(work);
    loop {
        tokio::select! {
            done = &mut work => return Ok(done),
            Some(ended) = tasks.join_next() => ended??,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_panic_interrupts_the_work_and_a_success_does_not() {
        let work = || tokio::time::sleep(Duration::from_secs(1));
        let mut tasks = JoinSet::new();
        tasks.spawn(async { Ok(()) });
        supervise(&mut tasks, work()).await.unwrap();

        tasks.spawn(async { panic!("a bug") });
        let error = supervise(&mut tasks, work()).await.unwrap_err();
        assert!(error.to_string().contains("a bug"), "{error}");
    }
}
