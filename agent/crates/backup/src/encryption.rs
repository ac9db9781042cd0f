//! Encrypts a file with a passphrase, so that any program with the usual primitives can decrypt it.
//!
//!     WHFCRYP1 │ iterations: 4 bytes │ salt: 16 bytes │ chunk 0 │ chunk 1 │ … │ last chunk
//!
//! | part | definition |
//! |---|---|
//! | key | PBKDF2-HMAC-SHA256 of the passphrase, with salt and iterations; 32 bytes |
//! | chunk | AES-256-GCM of 64 KiB, the last one of at most 64 KiB; the tag of 16 bytes follows |
//! | nonce | the number of the chunk as 11 bytes, then 1 for the last chunk and 0 for others |
//!
//! Numbers are big-endian. The nonces make it impossible to drop, repeat or exchange chunks unnoticed (STREAM, Hoang and
//! others 2015). Each file has a key of its own, since its salt is random.

use std::io::{self, BufRead, BufReader, Cursor, Read, Write};
use std::num::NonZeroU32;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::pbkdf2;

pub(super) const MAGIC: &[u8] = b"WHFCRYP1";
const CHUNK_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;
const SALT_BYTES: usize = 16;
/// OWASP's recommendation for this function: a fifth of a second.
const ITERATIONS: u32 = 600_000;
/// A file must not keep its reader busy for minutes.
const MAX_ITERATIONS: u32 = 20_000_000;

fn key(passphrase: &str, salt: &[u8], iterations: u32) -> io::Result<LessSafeKey> {
    let iterations = NonZeroU32::new(iterations)
        .filter(|iterations| iterations.get() <= MAX_ITERATIONS)
        .ok_or_else(|| damaged("the encrypted file has an invalid header"))?;
    let mut bytes = [0; 32];
    let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
    pbkdf2::derive(
        algorithm,
        iterations,
        salt,
        passphrase.as_bytes(),
        &mut bytes,
    );
    let key = UnboundKey::new(&AES_256_GCM, &bytes).map_err(|_| cipher_failed())?;
    Ok(LessSafeKey::new(key))
}

fn nonce(number: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[3..11].copy_from_slice(&number.to_be_bytes());
    nonce[11] = u8::from(is_last);
    Nonce::assume_unique_for_key(nonce)
}

fn damaged(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

fn cipher_failed() -> io::Error {
    io::Error::other("the cipher has failed")
}

/// Writes an encrypted file.
pub(super) struct Encrypter<W> {
    output: W,
    key: LessSafeKey,
    number: u64,
    /// Full only until more data shows that it is not the last one.
    chunk: Vec<u8>,
}

impl<W: Write> Encrypter<W> {
    pub(super) fn new(mut output: W, passphrase: &str) -> io::Result<Self> {
        Self::begin(&mut output, passphrase, ITERATIONS).map(|key| Self {
            output,
            key,
            number: 0,
            chunk: Vec::with_capacity(CHUNK_BYTES + TAG_BYTES),
        })
    }

    fn begin(output: &mut W, passphrase: &str, iterations: u32) -> io::Result<LessSafeKey> {
        let salt: [u8; SALT_BYTES] = rand::random();
        output.write_all(MAGIC)?;
        output.write_all(&iterations.to_be_bytes())?;
        output.write_all(&salt)?;
        key(passphrase, &salt, iterations)
    }

    fn seal(&mut self, is_last: bool) -> io::Result<()> {
        let nonce = nonce(self.number, is_last);
        self.key
            .seal_in_place_append_tag(nonce, Aad::empty(), &mut self.chunk)
            .map_err(|_| cipher_failed())?;
        self.output.write_all(&self.chunk)?;
        self.chunk.clear();
        self.number += 1;
        Ok(())
    }

    /// Writes the last chunk. Without it, the file counts as incomplete.
    pub(super) fn finish(mut self) -> io::Result<W> {
        self.seal(true)?;
        Ok(self.output)
    }
}

impl<W: Write> Write for Encrypter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == CHUNK_BYTES && !bytes.is_empty() {
            self.seal(false)?;
        }
        let length = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// Reads an encrypted file. No byte is returned before its chunk was verified.
pub(super) struct Decrypter<R> {
    input: BufReader<R>,
    key: LessSafeKey,
    number: u64,
    chunk: Cursor<Vec<u8>>,
    is_last: bool,
}

impl<R: Read> Decrypter<R> {
    pub(super) fn new(input: R, passphrase: &str) -> io::Result<Self> {
        let mut input = BufReader::with_capacity(CHUNK_BYTES + TAG_BYTES, input);
        let mut header = [0; MAGIC.len() + 4 + SALT_BYTES];
        input.read_exact(&mut header)?;
        let (magic, rest) = header.split_at(MAGIC.len());
        let (iterations, salt) = rest.split_at(4);
        if magic != MAGIC {
            return Err(damaged("the file is not encrypted"));
        }
        let mut number = [0; 4];
        number.copy_from_slice(iterations);
        let iterations = u32::from_be_bytes(number);
        Ok(Self {
            input,
            key: key(passphrase, salt, iterations)?,
            number: 0,
            chunk: Cursor::default(),
            is_last: false,
        })
    }

    fn next_chunk(&mut self) -> io::Result<()> {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES + TAG_BYTES);
        let most = (CHUNK_BYTES + TAG_BYTES) as u64;
        (&mut self.input).take(most).read_to_end(&mut chunk)?;
        self.is_last = self.input.fill_buf()?.is_empty();
        let nonce = nonce(self.number, self.is_last);
        let opened = self.key.open_in_place(nonce, Aad::empty(), &mut chunk);
        let length = opened.map(|plain| plain.len()).map_err(|_| {
            damaged(match self.number {
                0 => "the passphrase is wrong, or the file is damaged",
                _ => "the encrypted file is damaged or incomplete",
            })
        })?;
        chunk.truncate(length);
        self.chunk = Cursor::new(chunk);
        self.number += 1;
        Ok(())
    }
}

impl<R: Read> Read for Decrypter<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.chunk.read(buffer)?;
            if read > 0 || self.is_last || buffer.is_empty() {
                return Ok(read);
            }
            self.next_chunk()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Few iterations, as the tests need many files.
    fn encrypted(plain: &[u8]) -> Vec<u8> {
        let mut output = Vec::new();
        let key = Encrypter::begin(&mut output, "word", 10).unwrap();
        let mut encrypter = Encrypter {
            output,
            key,
            number: 0,
            chunk: Vec::new(),
        };
        encrypter.write_all(plain).unwrap();
        encrypter.finish().unwrap()
    }

    fn decrypted(bytes: &[u8], passphrase: &str) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        Decrypter::new(bytes, passphrase)?.read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[test]
    fn returns_what_was_encrypted_whatever_its_length() {
        for length in [
            0,
            1,
            CHUNK_BYTES - 1,
            CHUNK_BYTES,
            CHUNK_BYTES + 1,
            3 * CHUNK_BYTES,
        ] {
            let plain: Vec<u8> = (0..length).map(|number| number as u8).collect();
            let file = encrypted(&plain);
            assert!(decrypted(&file, "word").unwrap() == plain, "{length}");
            assert!(decrypted(&file, "other").is_err(), "{length}");
        }
    }

    #[test]
    fn refuses_a_file_with_missing_exchanged_or_changed_chunks() {
        let header = MAGIC.len() + 4 + SALT_BYTES;
        let chunk = CHUNK_BYTES + TAG_BYTES;
        let file = encrypted(&vec![7; 3 * CHUNK_BYTES]);
        assert_eq!(file.len(), header + 3 * chunk);
        for end in [header, header + chunk, header + 2 * chunk, file.len() - 1] {
            assert!(decrypted(&file[..end], "word").is_err(), "cut at {end}");
        }
        let mut exchanged = file.clone();
        exchanged[header..header + 2 * chunk].rotate_left(chunk);
        assert!(decrypted(&exchanged, "word").is_err());
        let mut changed = file;
        changed[header + chunk + 5] ^= 1;
        assert!(decrypted(&changed, "word").is_err());
    }
}
