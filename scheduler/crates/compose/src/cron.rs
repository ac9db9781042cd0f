//! Parses crontab(5) expressions: `*/15 8-18 * * mon-fri`, `@daily`, and Go-style `@every 90m`.
//!
//! Each error has a position in the expression and a hint.
//!
//! No crate fits. `croner` 5.1 reports errors without a position, and reads `5 4 */10 * fri` as either day instead
//! of both. `jiff-cron` 0.3 reads weekday 1 as Sunday, and loses a daily run when the clocks change.

use std::ops::Range;
use std::time::Duration;

use wharfie_model::schedule::{CalendarTimes, Times};
use wharfie_syntax::value;

/// An error in an expression, with the part that it refers to.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Mistake {
    pub(super) range: Range<usize>,
    pub(super) title: String,
    pub(super) help: String,
}

struct Field {
    name: &'static str,
    min: u32,
    max: u32,
    /// Names for the values, starting at `min`.
    names: &'static [&'static str],
}

const MINUTE: Field = Field::new("minute", 0, 59, &[]);
const HOUR: Field = Field::new("hour", 0, 23, &[]);
const DAY: Field = Field::new("day of the month", 1, 31, &[]);
const MONTH: Field = Field::new(
    "month",
    1,
    12,
    &[
        "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
    ],
);
/// Day of the week. Sunday can also be written as 7.
const WEEKDAY: Field = Field::new(
    "day of the week",
    0,
    6,
    &["sun", "mon", "tue", "wed", "thu", "fri", "sat"],
);

const NICKNAMES: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];

/// The maximum number of days in each month, starting with January.
const MONTH_DAYS: [u32; 12] = [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];

/// Parses a line.
///
/// # Errors
///
/// Returns the first [`Mistake`].
pub(super) fn parse(text: &str) -> Result<Times, Mistake> {
    let words: Vec<(usize, &str)> = parts(text, &[' ', '\t', '\n'])
        .filter(|(_, word)| !word.is_empty())
        .collect();
    let whole = |title: &str, help: &str| mistake(0, text, title, help);
    match words.as_slice() {
        [name, rest @ ..] if name.1.starts_with('@') => nickname(text, *name, rest),
        [minute, hour, day, month, weekday] => calendar([*minute, *hour, *day, *month, *weekday]),
        [(_, first), ..] if first.contains('=') => Err(whole(
            "a schedule must begin with the minute field",
            "write the time zone as `timezone: Europe/Berlin`",
        )),
        [_, _, _, _, _, _] => Err(whole(
            "a schedule has five fields, without seconds: minute, hour, day, month, day of the week",
            "remove the first field, or use an interval such as `@every 10s`",
        )),
        _ => Err(whole(
            "a schedule has five fields: minute, hour, day, month, day of the week",
            "for example, write `0 3 * * *` for 3:00 a.m. every day, or `@daily`",
        )),
    }
}

/// Parses a shorthand such as `@daily` or `@every 90m`.
fn nickname(
    text: &str,
    (start, name): (usize, &str),
    rest: &[(usize, &str)],
) -> Result<Times, Mistake> {
    if name == "@every" {
        let (start, interval) = match rest {
            [interval] => *interval,
            _ => (0, text),
        };
        return match value::parse_duration(interval) {
            Ok(interval) if interval >= Duration::from_secs(1) => Ok(Times::Every(interval)),
            Ok(_) | Err(_) => Err(mistake(
                start,
                interval,
                "`@every` takes an interval of at least a second",
                "for example, write `@every 90m` or `@every 1h30m`",
            )),
        };
    }
    let known = NICKNAMES.iter().find(|(known, _)| *known == name);
    match known {
        Some((_, line)) if rest.is_empty() => parse(line),
        Some(_) => {
            let help = format!("write `{name}` alone, or five fields");
            Err(mistake(
                0,
                text,
                "a predefined schedule takes no other fields",
                &help,
            ))
        }
        None => Err(mistake(
            start,
            name,
            &format!("unknown predefined schedule `{name}`"),
            "write `@hourly`, `@daily`, `@weekly`, `@monthly`, `@yearly` or `@every 10m`",
        )),
    }
}

fn calendar(fields: [(usize, &str); 5]) -> Result<Times, Mistake> {
    let [minute, hour, day, month, weekday] = fields;
    let (minutes, hours) = (MINUTE.parse(minute)?, HOUR.parse(hour)?);
    let (days, months) = (DAY.parse(day)?, MONTH.parse(month)?);
    let weekdays = WEEKDAY.parse(weekday)?;
    let begins_with_star = |(_, field): (usize, &str)| field.starts_with(['*', '?']);
    let times = CalendarTimes {
        minutes,
        hours: low_bits(hours),
        days: low_bits(days),
        months: low_bits(months),
        weekdays: low_bits(weekdays),
        either_day: !begins_with_star(day) && !begins_with_star(weekday),
    };
    let has_day = |(month, length): (u32, u32)| {
        let is_in_month = (1..=length).any(|day| days & (1 << day) != 0);
        months & (1 << month) != 0 && is_in_month
    };
    if !times.either_day && !(1..).zip(MONTH_DAYS).any(has_day) {
        let (title, help) = (
            "this date never occurs",
            "none of the selected months has that many days",
        );
        return Err(mistake(day.0, day.1, title, help));
    }
    Ok(Times::Calendar(times))
}

/// Narrows a set to its field's type. It always fits, since no number exceeds the field's `max`.
fn low_bits<T: TryFrom<u64> + Default>(set: u64) -> T {
    T::try_from(set).unwrap_or_default()
}

impl Field {
    const fn new(name: &'static str, min: u32, max: u32, names: &'static [&'static str]) -> Self {
        Self {
            name,
            min,
            max,
            names,
        }
    }

    /// Parses a list such as `1-5,*/10` into a set.
    fn parse(&self, (start, text): (usize, &str)) -> Result<u64, Mistake> {
        let mut set = 0;
        for (offset, item) in parts(text, &[',']) {
            set |= self.item(start + offset, item)?;
        }
        Ok(set)
    }

    /// Parses `*`, `5` or `1-5`, each with an optional step.
    fn item(&self, start: usize, item: &str) -> Result<u64, Mistake> {
        let (range, step) = match item.split_once('/') {
            Some((range, step)) => (range, Some(step)),
            None => (item, None),
        };
        let (first, last) = match range.split_once('-') {
            _ if matches!(range, "*" | "?") => (self.min, self.max),
            Some((first, last)) => {
                let from = self.number(start, first)?;
                let to = self.number(start + first.len() + 1, last)?;
                self.range(start, range, from, to)?
            }
            None => {
                let number = self.number(start, range)?;
                let is_open = step.is_some() && number < self.max;
                (number, if is_open { self.max } else { number })
            }
        };
        let step = match step {
            Some(step) => self.step(start + range.len() + 1, step)?,
            None => 1,
        };
        let numbers = (first..=last).step_by(step);
        // Day 7 of the week is day 0.
        let number = numbers.map(|number| if number > self.max { self.min } else { number });
        Ok(number.fold(0, |set, number| set | (1 << number)))
    }

    fn range(&self, start: usize, text: &str, from: u32, to: u32) -> Result<(u32, u32), Mistake> {
        // `fri-sun`
        let to = if self.is_week() && to == 0 { 7 } else { to };
        if from <= to {
            return Ok((from, to));
        }
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let help = format!("write `{first}-{},{}-{last}`", self.max, self.min);
        Err(mistake(
            start,
            text,
            &format!("`{text}` ends before it begins"),
            &help,
        ))
    }

    fn step(&self, start: usize, text: &str) -> Result<usize, Mistake> {
        let size = self.max - self.min + 1;
        let step = text.parse::<u32>().ok().filter(|step| *step > 0);
        match step {
            Some(step) if step <= size => Ok(usize::try_from(step).unwrap_or(1)),
            Some(step) if matches!(self.name, "minute" | "hour") => {
                let (name, unit) = (self.name, &self.name[..1]);
                let title = format!("a step cannot be longer than {size} {name}s");
                let help = format!("write `@every {step}{unit}`");
                Err(mistake(start, text, &title, &help))
            }
            _ => {
                let title = format!("`{text}` is not a valid step for the {}", self.name);
                Err(mistake(
                    start,
                    text,
                    &title,
                    &format!("write a number from 1 to {size}"),
                ))
            }
        }
    }

    fn number(&self, start: usize, text: &str) -> Result<u32, Mistake> {
        let lower = text.to_ascii_lowercase();
        if let Some(position) = self.names.iter().position(|name| *name == lower) {
            return Ok(self.min + u32::try_from(position).unwrap_or(0));
        }
        let max = if self.is_week() { 7 } else { self.max };
        let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
        let number = text.parse::<u32>().ok().filter(|_| is_digits);
        if let Some(number) = number.filter(|number| (self.min..=max).contains(number)) {
            return Ok(number);
        }
        let help = match self.names {
            [first, .., last] => format!(
                "write a number from {} to {max}, or a name from `{first}` to `{last}`",
                self.min
            ),
            [] | [_] => format!("write a number from {} to {max}", self.min),
        };
        let title = format!("`{text}` is not a valid {}", self.name);
        Err(mistake(start, text, &title, &help))
    }

    fn is_week(&self) -> bool {
        self.max == WEEKDAY.max
    }
}

/// Splits at single-byte separators, and returns each part with its offset.
fn parts<'a>(text: &'a str, separators: &'a [char]) -> impl Iterator<Item = (usize, &'a str)> {
    let mut next = 0;
    text.split(separators).map(move |part| {
        let start = next;
        next += part.len() + 1;
        (start, part)
    })
}

fn mistake(start: usize, text: &str, title: &str, help: &str) -> Mistake {
    Mistake {
        range: start..start + text.len(),
        title: title.to_owned(),
        help: help.to_owned(),
    }
}

#[cfg(test)]
mod tests;
