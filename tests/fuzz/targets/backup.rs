//! Restoring from the backup of a cluster, which may be compressed and encrypted.
//!
//! - Nothing outside the volume changes.
//! - A damaged backup is refused, or yields the same state and the same files as the intact one.
//! - A state that was read can be written and read again.
//!
//! The input is a [`Damage`], a byte that selects the encoding, and the entries in the [`notation`].

use std::io::{Read, Write as _};

use scheduler::state::State;
use wharfie_archive::Root;
use wharfie_backup::format;
use wharfie_model::sha256::Sha256;
use wharfie_model::time::Timestamp;

use super::compression::gzip;
use super::damage::Damage;
use super::{Target, notation, tree};
use crate::sandbox;

pub(super) const TARGET: Target = Target {
    name: "backup",
    check,
    seeds,
    words: notation::WORDS,
    needs_sandbox: true,
    mutants: 150,
    ..Target::DEFAULT
};

const PASSPHRASE: &str = "passphrase";

fn seeds() -> Vec<Vec<u8>> {
    let manifest = r#"{"version":2,"created":"2026-01-01T00:00:00Z","program":"1","node":"n","cluster":null,"stacks":[],"volumes":["v","w"]}"#;
    let state = serde_json::to_string(&State::default()).unwrap();
    let entries = format!(
        "0 backup.json {manifest}\n0 state.json {state}\n5 volumes/v/\n0 volumes/v/f text uid=7\n\
         1 volumes/v/h volumes/v/f\n2 volumes/v/l /outside\n5 volumes/w/\n0 volumes/w/f other"
    );
    let seeds = |encoding| Damage::seeds(&[&[encoding], entries.as_bytes()].concat());
    [0, 1, 2].into_iter().flat_map(seeds).collect()
}

fn check(input: &[u8]) {
    let Some((damage, [encoding, entries @ ..])) = Damage::split(input) else {
        return;
    };
    let mut archive = notation::encode(&notation::parse(entries));
    archive.extend(format::end(Sha256::digest(&archive), Timestamp::default()));
    let intact = match encoding % 3 {
        0 => archive,
        1 => gzip(&archive),
        _ => encrypt(&gzip(&archive)),
    };
    let files = restore_volume(&intact);
    let Some(state) = read_state(&intact) else {
        return;
    };
    let written = serde_json::to_vec(&state).unwrap();
    assert_eq!(serde_json::from_slice::<State>(&written).unwrap(), state);

    let damaged = damage.apply(&intact);
    assert!(read_state(&damaged).is_none_or(|found| found == state));
    // Any archive can be restored into a volume, and this is the empty one.
    if damaged.iter().any(|byte| *byte != 0)
        && let Some(found) = restore_volume(&damaged)
    {
        assert_eq!(Some(found), files);
    }
}

fn open(file: &[u8]) -> Option<impl Read + Send> {
    wharfie_backup::open(file, || Ok(PASSPHRASE.to_owned())).ok()
}

fn read_state(file: &[u8]) -> Option<State> {
    let (_, state) = format::read(open(file)?, |_, _| Ok(())).ok()?;
    Some(state)
}

fn restore_volume(file: &[u8]) -> Option<tree::Tree> {
    let directory = sandbox::directory("volume");
    let (root, input) = (Root::of_host(&directory).unwrap(), open(file)?);
    sandbox::writing_only_to(&directory, || format::unpack_volume(&root, "v", input)).ok()?;
    let mut tree = tree::read(&directory)?;
    // A directory without an entry has the time of the restore.
    tree.values_mut().for_each(|file| file.modified = (0, 0));
    Some(tree)
}

/// Encrypts as `wharfie_backup::store` does, but without its second of key derivation.
fn encrypt(content: &[u8]) -> Vec<u8> {
    let mut recipient = age::scrypt::Recipient::new(PASSPHRASE.into());
    recipient.set_work_factor(1);
    let encryptor = age::Encryptor::with_recipients(std::iter::once(&recipient as _));
    let mut writer = encryptor.unwrap().wrap_output(Vec::new()).unwrap();
    writer.write_all(content).unwrap();
    writer.finish().unwrap()
}
