//! Maintenance windows for restarts of healthy servers, in UTC.

use operator_api::lifecycle::{Day, Window};

const MINUTE: i64 = 60;
const DAY: i64 = 24 * 60 * MINUTE;
const DAYS: [Day; 7] = [Day::Thu, Day::Fri, Day::Sat, Day::Sun, Day::Mon, Day::Tue, Day::Wed];

/// Reports whether a time is in one of the windows; always true without windows. `now` is in
/// seconds since 1970.
pub fn is_open(windows: &[Window], now: i64) -> bool {
    windows.is_empty() || windows.iter().any(|window| contains(window, now))
}

fn contains(window: &Window, now: i64) -> bool {
    let minutes = window
        .start
        .split(':')
        .fold(0, |sum, part| sum * 60 + part.parse::<i64>().unwrap_or_default());
    // Today's window, or yesterday's if it has not ended.
    [0, 1].iter().any(|ago| {
        let day = now.div_euclid(DAY) - ago;
        let begins = day * DAY + minutes * MINUTE;
        let named = DAYS.get(usize::try_from(day.rem_euclid(7)).unwrap_or_default());
        let is_day = window.days.is_empty() || named.is_some_and(|day| window.days.contains(day));
        is_day && (begins..begins + i64::from(window.hours) * 60 * MINUTE).contains(&now)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Thursday, 17 December 2026, 00:00 UTC.
    const THURSDAY: i64 = 1_797_465_600;

    fn at(day: i64, hour: i64) -> i64 {
        THURSDAY + day * DAY + hour * 60 * MINUTE
    }

    #[test]
    fn a_window_may_last_past_midnight() {
        let window = Window { days: vec![Day::Sat], start: "22:30".to_owned(), hours: 4 };
        let open = |now| is_open(std::slice::from_ref(&window), now);
        assert!(!open(at(2, 22)));
        assert!(open(at(2, 23)) && open(at(3, 2)));
        assert!(!open(at(3, 3)) && !open(at(3, 23)) && !open(at(1, 23)));
    }

    #[test]
    fn no_day_is_every_day_and_no_window_is_always() {
        let window = Window { days: Vec::new(), start: "02:00".to_owned(), hours: 1 };
        for day in 0..7 {
            assert!(is_open(std::slice::from_ref(&window), at(day, 2)));
            assert!(!is_open(std::slice::from_ref(&window), at(day, 4)));
        }
        assert!(is_open(&[], THURSDAY));
    }
}
