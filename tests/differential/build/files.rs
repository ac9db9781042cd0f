//! The program `files` in the base image of the generated builds. It does what busybox cannot.
//!
//! This file is not a module. The test compiles it on its own, into a static executable.
//!
//! | Command | Effect |
//! |---|---|
//! | `files describe` | Prints `PATH PROPERTY:VALUE` for every property of the image's files. |
//! | `files set NAME HEX PATH` | Sets an extended attribute. |
//! | `files unset NAME PATH` | Removes an extended attribute. |
//! | `files time SECONDS NANOSECONDS PATH…` | Sets the modification time. |
//! | `files flip PATH` | Changes one byte, and keeps the size and the modification time. |
//! | `files socket PATH` | Creates a socket. |

use std::collections::HashMap;
use std::ffi::{CString, c_char, c_int};
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher as _};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::os::unix::net::UnixListener;

/// What the engine provides, and what no generated step changes.
const SKIPPED: [&str; 10] = [
    "/.dockerenv",
    "/dev",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/mtab",
    "/etc/resolv.conf",
    "/proc",
    "/sys",
    "/tmp",
    "/usr",
];
const AT_FDCWD: c_int = -100;
const AT_SYMLINK_NOFOLLOW: c_int = 0x100;

type Text = *const c_char;

unsafe extern "C" {
    fn llistxattr(path: Text, names: *mut u8, size: usize) -> isize;
    fn lgetxattr(path: Text, name: Text, value: *mut u8, size: usize) -> isize;
    fn lsetxattr(path: Text, name: Text, value: *const u8, size: usize, flags: c_int) -> c_int;
    fn lremovexattr(path: Text, name: Text) -> c_int;
    fn utimensat(directory: c_int, path: Text, times: *const [[i64; 2]; 2], flags: c_int) -> c_int;
}

fn main() -> io::Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match Vec::from_iter(words.iter().map(String::as_str)).as_slice() {
        ["describe"] => {
            let mut out = io::BufWriter::new(io::stdout());
            describe_children("", &mut HashMap::new(), &mut out)?;
            writeln!(out, "described")
        }
        ["set", name, hex, path] => set_xattr(path, name, hex),
        ["unset", name, path] => {
            // SAFETY: both strings end with a null byte and outlive the call.
            check(unsafe { lremovexattr(c(path).as_ptr(), c(name).as_ptr()) })
        }
        ["time", seconds, nanos, paths @ ..] => {
            let time = [seconds, nanos].map(|number| number.parse().unwrap());
            paths.iter().try_for_each(|path| set_time(path, time))
        }
        ["flip", path] => flip(path),
        ["socket", path] => UnixListener::bind(path).map(drop),
        _ => Err(io::ErrorKind::InvalidInput.into()),
    }
}

/// `names` has the first name of each inode, by which hard links are recognized.
fn describe_children(
    directory: &str,
    names: &mut HashMap<(u64, u64), String>,
    out: &mut impl Write,
) -> io::Result<()> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(format!("{directory}/"))? {
        paths.push(format!("{directory}/{}", entry?.file_name().display()));
    }
    paths.retain(|path| !SKIPPED.contains(&path.as_str()));
    paths.sort();
    for path in paths {
        let file = fs::symlink_metadata(&path)?;
        for (property, value) in properties(&path, &file)? {
            writeln!(out, "{path} {property}:{value}")?;
        }
        if file.is_dir() {
            describe_children(&path, names, out)?;
        } else if let Some(first) = names.get(&(file.dev(), file.ino())) {
            writeln!(out, "{path} link:{first}")?;
        } else {
            names.insert((file.dev(), file.ino()), path);
        }
    }
    Ok(())
}

fn properties(path: &str, file: &fs::Metadata) -> io::Result<Vec<(String, String)>> {
    let kind = match file.mode() >> 12 {
        0o01 => "FIFO".to_owned(),
        0o02 => format!("character device {:x}", file.rdev()),
        0o04 => "directory".to_owned(),
        0o06 => format!("block device {:x}", file.rdev()),
        0o12 => format!("symlink to {}", fs::read_link(path)?.display()),
        0o14 => "socket".to_owned(),
        _ => {
            let mut hasher = DefaultHasher::new();
            hasher.write(&fs::read(path)?);
            format!("{} bytes, hash {:x}", file.len(), hasher.finish())
        }
    };
    let time = format!("{}.{:09}", file.mtime(), file.mtime_nsec());
    let mut all = vec![
        ("type".to_owned(), kind),
        ("mode".to_owned(), format!("{:o}", file.mode() & 0o7777)),
        ("owner".to_owned(), format!("{} {}", file.uid(), file.gid())),
        ("time".to_owned(), time),
    ];
    let path = c(path);
    // SAFETY: the path ends with a null byte, and the buffer has the given size.
    let names = read(|to| unsafe { llistxattr(path.as_ptr(), to.as_mut_ptr(), to.len()) })?;
    for name in String::from_utf8_lossy(&names).split_terminator('\0') {
        // SAFETY: as above.
        let value = read(|to| unsafe {
            lgetxattr(path.as_ptr(), c(name).as_ptr(), to.as_mut_ptr(), to.len())
        })?;
        let hex = value.iter().map(|byte| format!("{byte:02x}")).collect();
        all.push((name.to_owned(), hex));
    }
    Ok(all)
}

fn set_xattr(path: &str, name: &str, hex: &str) -> io::Result<()> {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    let value: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
    let (path, name) = (c(path), c(name));
    // SAFETY: both strings end with a null byte, and the value has the given size.
    check(unsafe { lsetxattr(path.as_ptr(), name.as_ptr(), value.as_ptr(), value.len(), 0) })
}

fn set_time(path: &str, time: [i64; 2]) -> io::Result<()> {
    // SAFETY: the path ends with a null byte, and a `timespec` is two 64-bit numbers.
    check(unsafe { utimensat(AT_FDCWD, c(path).as_ptr(), &[time; 2], AT_SYMLINK_NOFOLLOW) })
}

fn flip(path: &str) -> io::Result<()> {
    let before = fs::symlink_metadata(path)?;
    if !before.is_file() || before.len() == 0 {
        return Ok(());
    }
    let file = File::options().read(true).write(true).open(path)?;
    let (mut byte, last) = ([0], before.len() - 1);
    file.read_exact_at(&mut byte, last)?;
    file.write_all_at(&[byte[0].wrapping_add(1)], last)?;
    file.set_modified(before.modified()?)
}

/// Calls a function that fills a buffer and returns the length, or -1.
fn read(fill: impl FnOnce(&mut [u8]) -> isize) -> io::Result<Vec<u8>> {
    let mut buffer = [0; 4096];
    let length = usize::try_from(fill(&mut buffer)).map_err(|_| io::Error::last_os_error())?;
    Ok(buffer[..length].to_vec())
}

fn check(result: c_int) -> io::Result<()> {
    match result {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

fn c(text: &str) -> CString {
    CString::new(text).unwrap()
}
