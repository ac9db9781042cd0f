//! Damage to a file, as a disk or a transfer causes it.
//!
//! A file is damaged in one place only. With more, a fuzzer could repair the checksum, and that is
//! forgery rather than damage.

#[derive(Clone, Copy, Debug)]
pub(super) struct Damage {
    kind: u8,
    position: usize,
    amount: u8,
}

impl Damage {
    /// Takes the description of the damage from the first four bytes of an input.
    pub(super) fn split(input: &[u8]) -> Option<(Self, &[u8])> {
        let (&[kind, low, high, amount], rest) = input.split_first_chunk()?;
        let position = u16::from_le_bytes([low, high]).into();
        let damage = Self {
            kind,
            position,
            amount,
        };
        Some((damage, rest))
    }

    /// Returns one seed for each kind of damage, followed by `rest`.
    pub(super) fn seeds(rest: &[u8]) -> [Vec<u8>; 3] {
        [0, 1, 2].map(|kind| [&[kind, 200, 2, 1], rest].concat())
    }

    /// Flips bits of one byte, zeroes some sectors, or truncates the file.
    pub(super) fn apply(self, file: &[u8]) -> Vec<u8> {
        const SECTOR: usize = 512;
        let mut file = file.to_vec();
        let Some(position) = self.position.checked_rem(file.len()) else {
            return file;
        };
        match self.kind % 3 {
            0 => file[position] ^= self.amount,
            1 => {
                let sectors = file.chunks_mut(SECTOR).skip(position / SECTOR);
                (sectors.take(self.amount.into())).for_each(|sector| sector.fill(0));
            }
            _ => file.truncate(position),
        }
        file
    }
}
