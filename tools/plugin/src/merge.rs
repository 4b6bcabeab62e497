//! K-way merge of log streams by timestamp.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
use tokio::sync::mpsc::Receiver;
use tokio::time::Instant;

/// With `--follow`, how long a line is held back in case an older line from another member arrives.
const REORDER_WINDOW: Duration = Duration::from_millis(300);

/// A line of a member's log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Line {
    pub time: Timestamp,
    pub member: String,
    pub text: String,
}

impl Line {
    /// Parses a line with the prefix that `timestamps=true` adds. Returns `None` if it has none.
    pub fn parse(member: &str, line: &str) -> Option<Self> {
        let (time, text) = line.split_once(' ').unwrap_or((line, ""));
        Some(Self { time: time.parse().ok()?, member: member.to_owned(), text: text.to_owned() })
    }
}

/// A log whose lines are already sorted by time. `head` is its next line; a limited number of further lines waits in
/// the channel.
struct Source {
    lines: Receiver<Line>,
    head: Option<(Line, Instant)>,
    has_ended: bool,
}

impl Source {
    /// Waits for the next line. Cancel safe.
    async fn fill(&mut self) {
        match self.lines.recv().await {
            Some(line) => self.head = Some((line, Instant::now())),
            None => self.has_ended = true,
        }
    }
}

/// Several logs, merged into one.
pub struct Merge {
    sources: Vec<Source>,
    /// Logs that are added later.
    more: Receiver<Receiver<Line>>,
    is_complete: bool,
    /// Whether the logs are followed. A line is then held back for at most [`REORDER_WINDOW`].
    follows: bool,
}

impl Merge {
    pub fn new(sources: Vec<Receiver<Line>>, more: Receiver<Receiver<Line>>, follows: bool) -> Self {
        let mut merge = Self { sources: Vec::new(), more, is_complete: false, follows };
        sources.into_iter().for_each(|lines| merge.add(lines));
        merge
    }

    fn add(&mut self, lines: Receiver<Line>) {
        self.sources.push(Source { lines, head: None, has_ended: false });
    }

    /// Returns the next line in timestamp order, or `None` when all logs have ended.
    ///
    /// To know which line is the oldest, it waits for a line from every open log. With `--follow` that wait is limited,
    /// so that an idle member doesn't block the output.
    pub async fn next(&mut self) -> Option<Line> {
        loop {
            self.sources.retain(|source| source.head.is_some() || !source.has_ended);
            let oldest =
                self.sources.iter().enumerate().filter_map(|(at, source)| Some((&source.head.as_ref()?.0, at))).min();
            let oldest = oldest.map(|(_, at)| at);
            let all_known = self.sources.iter().all(|source| source.head.is_some());
            let since = oldest.and_then(|at| Some(self.sources.get(at)?.head.as_ref()?.1));
            let has_waited = since.is_some_and(|since| self.follows && since.elapsed() >= REORDER_WINDOW);
            if let Some(at) = oldest
                && (all_known || has_waited)
            {
                return self.sources.get_mut(at)?.head.take().map(|(line, _)| line);
            }
            if self.sources.is_empty() && self.is_complete {
                return None;
            }
            self.wait(since.filter(|_| self.follows).map(|since| since + REORDER_WINDOW)).await;
        }
    }

    /// Waits for a line, the end of a log, another log, or the time `until`.
    async fn wait(&mut self, until: Option<Instant>) {
        let waiting = self.sources.iter_mut().filter(|source| source.head.is_none() && !source.has_ended);
        let mut fills: FuturesUnordered<_> = waiting.map(Source::fill).collect();
        let late = async {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => std::future::pending().await,
            }
        };
        let added = tokio::select! {
            biased;
            added = self.more.recv(), if !self.is_complete => Some(added),
            Some(()) = fills.next() => None,
            () = late => None,
        };
        drop(fills);
        match added {
            Some(Some(lines)) => self.add(lines),
            Some(None) => self.is_complete = true,
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::{self, Sender};

    use super::*;

    fn line(member: &str, second: i64) -> Line {
        Line { time: Timestamp::from_second(second).unwrap(), member: member.to_owned(), text: second.to_string() }
    }

    fn merge(logs: usize, follows: bool) -> (Vec<Sender<Line>>, Sender<Receiver<Line>>, Merge) {
        let (more, added) = mpsc::channel(1);
        let (senders, receivers) = (0..logs).map(|_| mpsc::channel(16)).unzip();
        (senders, more, Merge::new(receivers, added, follows))
    }

    #[tokio::test]
    async fn finished_logs_are_sorted_by_time() {
        let (senders, more, mut merge) = merge(3, false);
        let logs = [("a", &[1, 4, 9][..]), ("b", &[2, 3, 10]), ("c", &[])];
        for (sender, (member, seconds)) in senders.into_iter().zip(logs) {
            for second in seconds {
                sender.send(line(member, *second)).await.unwrap();
            }
        }
        drop(more);
        let mut merged = Vec::new();
        while let Some(line) = merge.next().await {
            merged.push(format!("{}{}", line.member, line.text));
        }
        assert_eq!(merged, ["a1", "b2", "b3", "a4", "a9", "b10"]);
    }

    #[tokio::test]
    async fn idle_log_delays_other_logs_only_by_reorder_window() {
        let (senders, _more, mut merge) = merge(2, true);
        senders[0].send(line("a", 5)).await.unwrap();
        let started = Instant::now();
        assert_eq!(merge.next().await.unwrap(), line("a", 5));
        assert!(started.elapsed() >= REORDER_WINDOW, "{:?}", started.elapsed());
    }

    #[tokio::test]
    async fn older_line_within_reorder_window_comes_first() {
        let (senders, _more, mut merge) = merge(2, true);
        senders[0].send(line("a", 5)).await.unwrap();
        let other = senders[1].clone();
        let (first, ()) = tokio::join!(merge.next(), async {
            tokio::task::yield_now().await;
            other.send(line("b", 4)).await.unwrap();
        });
        assert_eq!(first.unwrap(), line("b", 4));
        senders[1].send(line("b", 6)).await.unwrap();
        assert_eq!(merge.next().await.unwrap(), line("a", 5));
    }

    #[tokio::test]
    async fn log_added_later_is_merged() {
        let (senders, more, mut merge) = merge(1, true);
        let (new, lines) = mpsc::channel(1);
        more.send(lines).await.unwrap();
        new.send(line("new", 1)).await.unwrap();
        senders[0].send(line("a", 2)).await.unwrap();
        let merged = [merge.next().await.unwrap().member, merge.next().await.unwrap().member];
        assert_eq!(merged, ["new", "a"]);
    }

    #[test]
    fn line_parse_requires_timestamp_prefix() {
        let parsed = Line::parse("a", "2026-11-23T12:00:00.123456789Z {\"level\":\"info\"} more").unwrap();
        assert_eq!(parsed.text, "{\"level\":\"info\"} more");
        assert_eq!(parsed.time.subsec_nanosecond(), 123_456_789);
        assert_eq!(Line::parse("a", "unable to retrieve container logs"), None);
    }
}
