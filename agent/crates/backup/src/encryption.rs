//! Encrypts a file with a passphrase in the age format, so that `age --decrypt` opens a backup without wharfie.
//!
//! age authenticates every chunk and marks the last one, so a file that was modified or truncated fails to decrypt.
//!
//! Source: <https://age-encryption.org/v1>.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::iter;

use age::stream::{StreamReader, StreamWriter};
use age::{DecryptError, Decryptor, Encryptor, scrypt};
use thiserror::Error;

/// The first line of an encrypted file.
pub(super) const MAGIC: &[u8] = b"age-encryption.org/v1\n";
/// The first bytes of a file from `age --armor`, cut to the length of [`MAGIC`].
pub(super) const ARMOR_MAGIC: &[u8] = b"-----BEGIN AGE ENCRYPT";

/// scrypt's cost as a power of two. This is OWASP's recommendation, and takes 128 MiB of memory.
///
/// The library would choose by the speed of the host, and a smaller host might be unable to restore the backup.
const WORK_FACTOR: u8 = 17;
/// A file must not make its reader use more than 1 GiB of memory. The `age` program writes 18.
const MAX_WORK_FACTOR: u8 = 20;

/// Why an encrypted file cannot be read.
#[derive(Debug, Error)]
pub(super) enum DecryptionError {
    #[error("the file is an ASCII-armored age file: decrypt it with `age --decrypt` first")]
    Armored,
    #[error(
        "the file is encrypted with a key instead of a passphrase: decrypt it with `age --decrypt --identity KEY` first"
    )]
    NoPassphrase,
    #[error(
        "the file has an scrypt work factor of {0}, and the limit is {MAX_WORK_FACTOR}: if you trust the file, decrypt it with `age --decrypt` first"
    )]
    WorkFactor(u8),
    #[error("the passphrase is wrong, or the file is damaged")]
    Passphrase,
    #[error("the encrypted file is damaged or incomplete")]
    Damaged,
}

impl From<DecryptionError> for io::Error {
    fn from(error: DecryptionError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads an encrypted file. No byte is returned before its chunk was verified.
pub(super) struct Decrypter<R>(StreamReader<BufReader<R>>);

/// Starts an encrypted file. It is incomplete until [`StreamWriter::finish`] is called and its result is flushed.
pub(super) fn encrypt<W: Write>(
    output: W,
    passphrase: &str,
) -> io::Result<StreamWriter<BufWriter<W>>> {
    encrypt_with(output, passphrase, WORK_FACTOR)
}

/// Reads the header of an encrypted file. Asks for the passphrase only if the header is valid and needs one.
pub(super) fn decrypt<R: Read>(
    input: R,
    passphrase: impl FnOnce() -> io::Result<String>,
) -> io::Result<Decrypter<R>> {
    let file = Decryptor::new_buffered(BufReader::new(input)).map_err(header_error)?;
    if !file.is_scrypt() {
        return Err(DecryptionError::NoPassphrase.into());
    }
    let mut identity = scrypt::Identity::new(passphrase()?.into());
    identity.set_max_work_factor(MAX_WORK_FACTOR);
    let content = file.decrypt(iter::once(&identity as _));
    content.map(Decrypter).map_err(header_error)
}

impl<R: Read> Read for Decrypter<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(read_error)
    }
}

pub(super) fn encrypt_with<W: Write>(
    output: W,
    passphrase: &str,
    work_factor: u8,
) -> io::Result<StreamWriter<BufWriter<W>>> {
    let mut recipient = scrypt::Recipient::new(passphrase.into());
    recipient.set_work_factor(work_factor);
    let file = Encryptor::with_recipients(iter::once(&recipient as _));
    // age turns an error while writing the header into debug text. The buffer defers that write, which preserves the error.
    file.map_err(io::Error::other)?
        .wrap_output(BufWriter::new(output))
}

fn header_error(error: DecryptError) -> io::Error {
    match error {
        DecryptError::Io(error) => read_error(error),
        DecryptError::DecryptionFailed => DecryptionError::Passphrase.into(),
        DecryptError::ExcessiveWork { required, .. } => {
            DecryptionError::WorkFactor(required).into()
        }
        _ => DecryptionError::Damaged.into(),
    }
}

/// age reports a modified or truncated file with these two kinds. Any other error comes from the input.
fn read_error(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            DecryptionError::Damaged.into()
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK_BYTES: usize = 64 << 10;
    const TAG_BYTES: usize = 16;
    const DAMAGED: &str = "the encrypted file is damaged or incomplete";

    /// Uses a low work factor, because the tests need many files.
    fn encrypted(plain: &[u8]) -> Vec<u8> {
        let mut writer = encrypt_with(Vec::new(), "word", 2).unwrap();
        writer.write_all(plain).unwrap();
        writer.finish().unwrap().into_inner().unwrap()
    }

    fn decrypted(bytes: &[u8], passphrase: &str) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        crate::open(bytes, || Ok(passphrase.to_owned()))?.read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[track_caller]
    fn error(bytes: &[u8], passphrase: &str) -> String {
        decrypted(bytes, passphrase)
            .map(drop)
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn round_trips_data_of_any_length() {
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
            assert!(error(&file, "other").starts_with("the passphrase is wrong"));
        }
    }

    #[test]
    fn rejects_a_file_with_missing_reordered_or_modified_chunks() {
        let chunk = CHUNK_BYTES + TAG_BYTES;
        let file = encrypted(&vec![7; 3 * CHUNK_BYTES]);
        let header = file.len() - 3 * chunk;
        for end in [
            MAGIC.len(),
            header - 1,
            header,
            header + chunk,
            header + 2 * chunk,
            file.len() - 1,
        ] {
            assert_eq!(error(&file[..end], "word"), DAMAGED, "cut at {end}");
        }
        assert_eq!(error(&[&file[..], b"more"].concat(), "word"), DAMAGED);
        let mut exchanged = file.clone();
        exchanged[header..header + 2 * chunk].rotate_left(chunk);
        assert_eq!(error(&exchanged, "word"), DAMAGED);
        // The header's MAC, the nonce, and the second chunk.
        for at in [header - 30, header - 1, header + chunk + 5] {
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert_eq!(error(&changed, "word"), DAMAGED, "byte {at}");
        }
    }

    #[test]
    fn a_full_disk_is_reported_as_such() {
        let full = std::fs::File::options().write(true).open("/dev/full");
        let writer = encrypt_with(full.unwrap(), "word", 2).unwrap();
        let error = writer.finish().unwrap().flush().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }

    #[test]
    fn refuses_a_work_factor_above_the_limit() {
        let mut file = encrypted(b"");
        let at = file.windows(3).position(|it| it == b" 2\n").unwrap();
        file.insert(at + 2, b'1');
        assert!(error(&file, "word").contains("work factor of 21"));
    }

    #[test]
    fn explains_a_file_that_no_passphrase_opens_without_asking_for_one() {
        let error = |file: &[u8]| {
            let opened = crate::open(file, || panic!("asked for a passphrase"));
            opened.map(drop).unwrap_err().to_string()
        };
        assert!(error(b"-----BEGIN AGE ENCRYPTED FILE-----\n").contains("armored"));
        let mut for_key = encrypted(b"");
        for_key[MAGIC.len()..][..9].copy_from_slice(b"-> X25519");
        assert!(error(&for_key).contains("with a key"));
    }
}
