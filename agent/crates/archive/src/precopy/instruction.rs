//! The entries that fill the pool. Their names begin with `@`, and the tree's own names with a dot.

use std::io::{self, Write};

use tar::Header;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Instruction {
    /// `@file/ID/SIZE`: creates or resizes a file in the pool. The next entries refer to it.
    File { id: u64, size: u64 },
    /// `@data/OFFSET`: writes the entry's content to that file.
    Data { offset: u64 },
    /// `@sync`: ends a pass.
    Sync,
}

impl Instruction {
    /// Returns `None` for any other name.
    pub(super) fn parse(name: &[u8]) -> Option<Self> {
        let text = str::from_utf8(name.strip_prefix(b"@")?).ok()?;
        Some(match Vec::from_iter(text.split('/'))[..] {
            ["file", id, size] => Self::File {
                id: id.parse().ok()?,
                size: size.parse().ok()?,
            },
            ["data", offset] => Self::Data {
                offset: offset.parse().ok()?,
            },
            ["sync"] => Self::Sync,
            _ => return None,
        })
    }

    pub(super) fn write(self, content: &[u8], output: &mut dyn Write) -> io::Result<()> {
        let mut header = Header::new_ustar();
        header.set_path(match self {
            Self::File { id, size } => format!("@file/{id}/{size}"),
            Self::Data { offset } => format!("@data/{offset}"),
            Self::Sync => "@sync".to_owned(),
        })?;
        header.set_size(content.len() as u64);
        header.set_cksum();
        output.write_all(header.as_bytes())?;
        output.write_all(content)?;
        output.write_all(&[0; 512][..content.len().next_multiple_of(512) - content.len()])
    }
}
