//! Polls a cluster until a condition holds or a timeout passes.

use std::time::Duration;

use tokio::time::Instant;

/// A wait that has begun. Giving up is no error here: the caller gets the last result of its poll,
/// and says what was still missing.
///
/// Most callers need only [`Wait::until`]. A loop that does more than poll ends each round with
/// [`Wait::pause`].
pub struct Wait {
    timeout: Duration,
    pause: Duration,
    /// When the wait began, or last made progress.
    since: Instant,
    fewest_left: usize,
}

impl Wait {
    /// Begins a wait with this `pause` between two polls. [`Duration::MAX`] is no timeout.
    pub fn new(timeout: Duration, pause: Duration) -> Wait {
        Wait { timeout, pause, since: Instant::now(), fewest_left: usize::MAX }
    }

    /// Polls until `is_done` accepts the result, or the time is up. Returns the last result.
    pub async fn until<T, F: Future<Output = T>>(
        self,
        mut poll: impl FnMut() -> F,
        mut is_done: impl FnMut(&T) -> bool,
    ) -> T {
        loop {
            let result = Box::pin(poll()).await;
            if is_done(&result) || !self.pause().await {
                return result;
            }
        }
    }

    /// Like [`Wait::until`], for a poll that can fail. An error ends the wait at once.
    pub async fn try_until<T, E, F: Future<Output = Result<T, E>>>(
        self,
        poll: impl FnMut() -> F,
        mut is_done: impl FnMut(&T) -> bool,
    ) -> Result<T, E> {
        self.until(poll, |result| result.as_ref().map_or(true, &mut is_done)).await
    }

    /// Polls for the things that are still left, until there are none. The timeout begins again
    /// with each progress, so many partitions may take long. Returns those that are left.
    pub async fn until_none_left<T, E, F: Future<Output = Result<Vec<T>, E>>>(
        mut self,
        mut poll: impl FnMut() -> F,
    ) -> Result<Vec<T>, E> {
        loop {
            let left = Box::pin(poll()).await?;
            self.note_left(left.len());
            if left.is_empty() || !self.pause().await {
                return Ok(left);
            }
        }
    }

    /// Pauses and returns true, or returns false at once if the time is up.
    #[must_use = "the loop must end once the time is up"]
    pub async fn pause(&self) -> bool {
        let has_time = !self.is_over();
        if has_time {
            tokio::time::sleep(self.pause).await;
        }
        has_time
    }

    /// Whether the time is up.
    pub fn is_over(&self) -> bool {
        self.since.elapsed() >= self.timeout
    }

    /// Notes how many things are left. The timeout begins again if they are fewer than ever.
    pub fn note_left(&mut self, left: usize) {
        if left < self.fewest_left {
            self.fewest_left = left;
            self.since = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    fn wait() -> Wait {
        Wait::new(Duration::from_millis(2_500), Duration::from_secs(1))
    }

    #[tokio::test(start_paused = true)]
    async fn wait_returns_the_accepted_result_or_the_last_one() {
        let count = async |goal| {
            let mut polls = 1..;
            wait().until(|| ready(polls.next().unwrap()), |polls| *polls == goal).await
        };
        assert_eq!([count(1).await, count(3).await, count(9).await], [1, 3, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn wait_is_over_at_exactly_its_timeout() {
        let wait = Wait::new(Duration::from_secs(1), Duration::from_secs(1));
        assert_eq!([wait.pause().await, wait.pause().await], [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn error_ends_the_wait_at_once() {
        let mut results = [Ok(1), Err("refused"), Ok(2)].into_iter();
        let result = wait().try_until(|| ready(results.next().unwrap()), |number| *number == 2);
        assert_eq!(result.await, Err("refused"));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_new_minimum_restarts_the_timeout() {
        let left = async |counts: &[usize]| {
            let mut polls = counts.iter().map(|count| Ok::<_, ()>(vec![(); *count]));
            wait().until_none_left(|| ready(polls.next().unwrap())).await.unwrap().len()
        };
        assert_eq!(left(&[5, 5, 4, 4, 3, 3, 0]).await, 0);
        assert_eq!(left(&[5, 4, 6, 4, 7, 0]).await, 7);
    }
}
