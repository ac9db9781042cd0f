//! Finds the parts of a base that resemble a part of a layer. A bad guess costs bytes, never correctness.
//!
//! An archive is a row of segments: each file with the headers before it, and finally the trailer. A file
//! is paired with the base's file of the same name, else with one of the same content, else with the one
//! that follows the previous pair: `app-1.3.jar` sorts where `app-1.2.jar` did.

use std::collections::HashMap;

use super::{ByteRange, MAX_PREFIX_BYTES, MAX_RANGES};
use crate::split::{LayerSplit, SplitFile};

/// How far content may have moved within a large file, relative to the file's start or its end.
const MAX_SHIFT_BYTES: u64 = 1 << 20;

/// Returns, for each file of the layer, the index of the base's file with its name or content.
fn counterparts(layer: &LayerSplit, base: &LayerSplit) -> Vec<Option<usize>> {
    let files = || base.files.iter().enumerate();
    let by_name: HashMap<&[u8], usize> = files()
        .map(|(index, it)| (it.name.as_slice(), index))
        .collect();
    let by_content: HashMap<(u64, u32), usize> =
        files().map(|(index, it)| (content(it), index)).collect();
    let find = |file: &SplitFile| {
        by_name
            .get(file.name.as_slice())
            .or_else(|| by_content.get(&content(file)))
            .copied()
    };
    layer.files.iter().map(find).collect()
}

fn content(file: &SplitFile) -> (u64, u32) {
    (file.size, file.crc)
}

/// Rates a base, the higher the better. Returns `None` if it seems unrelated.
pub(crate) fn similarity(layer: &LayerSplit, base: &LayerSplit) -> Option<u64> {
    let pairs = layer.files.iter().zip(counterparts(layer, base));
    let score: u64 = pairs
        .filter_map(|(new, old)| Some((new, &base.files[old?])))
        .map(|(new, old)| {
            if content(new) == content(old) {
                2 * new.size
            } else {
                new.size.min(old.size)
            }
        })
        .sum();
    let total: u64 = layer.files.iter().map(|file| file.size).sum();
    (score > total / 16 || layer.files.len() == base.files.len()).then_some(score)
}

/// The base's segment for each segment of a layer.
pub(super) struct Pairing(Vec<usize>);

impl Pairing {
    pub(super) fn new(layer: &LayerSplit, base: &LayerSplit) -> Self {
        let (mut next, trailer) = (0, base.files.len());
        let pair = |found: Option<usize>| {
            let index = found.unwrap_or(next).min(trailer);
            next = index + 1;
            index
        };
        Self(
            counterparts(layer, base)
                .into_iter()
                .map(pair)
                .chain([trailer])
                .collect(),
        )
    }

    /// Returns the ranges of the base that correspond to a window of the layer.
    pub(super) fn ranges(
        &self,
        layer: &LayerSplit,
        base: &LayerSplit,
        window: ByteRange,
    ) -> Vec<ByteRange> {
        let mut ranges = Vec::new();
        let first = layer
            .files
            .partition_point(|file| file.end() <= window.start);
        for (index, paired) in self.0.iter().enumerate().skip(first) {
            let (new, old) = (segment(layer, index), segment(base, *paired));
            if new.start >= window.end {
                break;
            }
            let is_same =
                layer.files.get(index).map(content) == base.files.get(*paired).map(content);
            let margin = if is_same {
                0
            } else {
                (new.end - new.start).min(MAX_SHIFT_BYTES)
            };
            let mut shifts = [
                old.start.wrapping_sub(new.start),
                old.end.wrapping_sub(new.end),
            ]
            .map(u64::cast_signed);
            shifts.sort_unstable();
            for shift in shifts {
                let start = window
                    .start
                    .max(new.start)
                    .saturating_add_signed(shift)
                    .saturating_sub(margin);
                let end = window.end.min(new.end).saturating_add_signed(shift) + margin;
                append(&mut ranges, start.max(old.start), end.min(old.end));
            }
        }
        let mut total = 0;
        let fits = |range: &ByteRange| {
            total += range.end - range.start;
            total <= MAX_PREFIX_BYTES
        };
        ranges
            .into_iter()
            .take_while(fits)
            .take(MAX_RANGES)
            .collect()
    }
}

fn segment(split: &LayerSplit, index: usize) -> ByteRange {
    ByteRange {
        start: split.files[..index].last().map_or(0, SplitFile::end),
        end: split.files.get(index).map_or(split.size, SplitFile::end),
    }
}

fn append(ranges: &mut Vec<ByteRange>, start: u64, end: u64) {
    match ranges.last_mut() {
        _ if start >= end => {}
        Some(last) if (last.start..=last.end).contains(&start) => last.end = last.end.max(end),
        _ => ranges.push(ByteRange { start, end }),
    }
}
