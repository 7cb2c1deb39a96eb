//! Tasks whose parts wake each other, such as the reader and the writer of one socket.
//!
//! Tokio takes a task that is woken during its own poll for one that yields, and wakes an idle
//! thread to take it over. That costs more than a push, and `FuturesUnordered` causes it for each
//! new future that has to wait.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

/// Most polls in a row, after which other tasks get their turn.
const POLLS_MAX: usize = 8;

/// Bits of [`Gate::state`].
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

thread_local! {
    static MUST_YIELD: Cell<bool> = const { Cell::new(false) };
}

/// Waker that notes a wake during a poll, and passes every other one on.
#[derive(Default)]
struct Gate {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for Gate {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let is_polling = self.state.fetch_or(WOKEN, Ordering::AcqRel) & POLLING != 0;
        if !is_polling {
            self.task.wake();
        }
    }
}

/// Awaits a future, and polls it again at once if it is woken during a poll.
pub async fn absorbing<F: Future>(mut future: Pin<&mut F>) -> F::Output {
    let gate = Arc::new(Gate::default());
    let waker = Waker::from(Arc::clone(&gate));

    poll_fn(|context| {
        gate.task.register(context.waker());
        MUST_YIELD.set(false);

        for _ in 0..POLLS_MAX {
            gate.state.swap(POLLING, Ordering::AcqRel);
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            let was_woken = gate.state.swap(0, Ordering::AcqRel) & WOKEN != 0;
            if !was_woken || polled.is_ready() {
                return polled;
            }
            if MUST_YIELD.get() {
                break;
            }
        }

        // The gate has held back the last wake, so the task must schedule itself.
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

/// Announces a yield that lets other tasks run, so that [`absorbing`] does not skip it.
pub fn must_yield() {
    MUST_YIELD.set(true);
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicU8);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Polls a future that wakes itself so often, and then waits. Returns its polls, and the wakes
    /// of the task before and after one from outside.
    fn polls_and_wakes(own_wakes: usize, before_each: fn()) -> (usize, [u8; 2]) {
        let polls = Cell::new(0);
        let kept = Cell::new(None);
        let task = Arc::new(Count::default());
        let future = pin!(poll_fn(|context| {
            kept.set(Some(context.waker().clone()));
            if polls.replace(polls.get() + 1) < own_wakes {
                before_each();
                context.waker().wake_by_ref();
            }
            Poll::<()>::Pending
        }));
        let mut absorbing = pin!(absorbing(future));
        assert!(
            absorbing
                .as_mut()
                .poll(&mut Context::from_waker(&Arc::clone(&task).into()))
                .is_pending()
        );
        let before = task.0.load(Ordering::Relaxed);
        kept.take().unwrap().wake();
        (polls.get(), [before, task.0.load(Ordering::Relaxed)])
    }

    #[test]
    fn only_wakes_from_outside_and_yields_reach_the_task() {
        assert_eq!(polls_and_wakes(3, must_yield), (1, [1, 2]));
        assert_eq!(polls_and_wakes(3, || ()), (4, [0, 1]));
        assert_eq!(polls_and_wakes(usize::MAX, || ()), (POLLS_MAX, [1, 2]));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_wake_of_another_thread_is_lost() {
        let (there, mut asked) = tokio::sync::mpsc::unbounded_channel();
        let (back, answers) = std::sync::mpsc::channel();
        let asker = std::thread::spawn(move || {
            for n in 0..20_000 {
                there.send(n).unwrap();
                assert_eq!(
                    answers.recv_timeout(switchboard_test_support::patience()),
                    Ok(n)
                );
            }
        });
        absorbing(pin!(async {
            while let Some(n) = asked.recv().await {
                back.send(n).unwrap();
            }
        }))
        .await;
        asker.join().unwrap();
    }
}
