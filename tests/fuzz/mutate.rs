//! Mutates seeds blindly, for the run without libFuzzer.

use crate::random::Random;

/// Returns one of the seeds with up to four mutations.
pub(crate) fn mutant(seeds: &[Vec<u8>], words: &[&str], random: &mut Random) -> Vec<u8> {
    let mut input = random.pick(seeds).clone();
    for _ in 0..=random.index(4) {
        let start = random.index(input.len() + 1);
        let end = (start + random.index(20)).min(input.len());
        let (range, replacement) = match random.index(6) {
            0 => (start..end, Vec::new()),
            1 => (start..start, input[start..end].to_vec()),
            2 if !words.is_empty() => (start..start, random.pick(words).as_bytes().to_vec()),
            3 if !words.is_empty() => (start..end, random.pick(words).as_bytes().to_vec()),
            4 => {
                let line_end = input[..start].iter().rposition(|byte| *byte == b'\n');
                let line_start = line_end.map_or(0, |end| end + 1);
                (line_start..line_start, line(seeds, random))
            }
            _ => (start..end.min(start + 1), vec![random.bytes()[0]]),
        };
        input.splice(range, replacement);
    }
    input
}

fn line(seeds: &[Vec<u8>], random: &mut Random) -> Vec<u8> {
    let seed = random.pick(seeds);
    let lines: Vec<&[u8]> = seed.split(|byte| *byte == b'\n').collect();
    [random.pick(&lines), &b"\n"[..]].concat()
}
