//! What the author of an image or a Dockerfile can do to the host that loads or builds it.

use super::site::Site;
use super::table::{Outcome, Table, row};
use crate::support::binary;

/// The exit code of a script that has tried its action in vain. Any other failure is a fault of the script.
const REFUSED: i32 = 3;

/// The probes are shell scripts that run in an empty directory. The directory `$outside` is not part of the image or
/// the context, and contains the file `marker`.
#[rustfmt::skip]
pub(super) fn table() -> Table<(), &'static str> {
    Table {
        subject: "Action",
        actors: vec![("Image or Dockerfile", ())],
        rows: vec![
            row("Create a file in the image", "yes",
                "touch file; tar -cf layer.tar file; wharfie image import layer.tar || refused"),
            row("Create a file on the host, with `..` in a name", "no",
                "touch file; tar -cPf layer.tar --transform \"s|^|../../../../../../../../../..$outside/|\" file
                wharfie image import layer.tar || true; test -e $outside/file || refused"),
            row("Create a file on the host, through a symbolic link", "no",
                "ln -s $outside link; touch file; tar -cf layer.tar link --transform 's|^file|link/file|' file
                wharfie image import layer.tar || true; test -e $outside/file || refused"),
            row("Add a hard link to a file of the host", "no",
                "ln $outside/marker first; ln first second
                tar -cPf layer.tar --transform \"flags=h;s|^first|$outside/marker|\" first second; rm first second
                wharfie image import layer.tar || true; test $(stat -c %h $outside/marker) -gt 1 || refused"),
            row("Load a layer that matches its digest", "yes", "save; tar -cf ../image.tar *; load"),
            row("Load a layer that does not match its digest", "no",
                "save; sed -i s/original/tampered/ $(grep -rl original .); tar -cf ../image.tar *; load"),
            row("Copy a file from the build context", "yes", "cp $outside/marker .; copy marker"),
            row("Copy a file from the host, with `..`", "no", "copy ../outside/marker"),
            row("Copy a file from the host, through a symbolic link", "no", "ln -s $outside link; copy link/marker"),
        ],
    }
}

/// The functions that the scripts use.
const PRELUDE: &str = r#"
refused() { exit 3; }
save() {
    echo original >file; tar -cf ../layer.tar file; rm file
    wharfie image import ../layer.tar saved; wharfie image save saved | tar -x; wharfie image rm saved
}
load() { wharfie image load -i ../image.tar || refused; wharfie image rm saved; }
copy() {
    printf 'FROM scratch\nCOPY %s /copy\n' "$1" >Dockerfile
    wharfie image build -o ../output . && grep marker ../output/copy || refused
}
"#;

pub(super) fn check(site: &Site) -> Vec<String> {
    let manager = site.manager();
    let top = manager.path("images").display().to_string();
    table().check(|(), script| {
        let script = format!(
            "wharfie() {{ {} \"$@\"; }}{PRELUDE}
            rm -rf {top}; mkdir -p {top}/inside {top}/outside; cd {top}/inside
            outside={top}/outside; echo marker >$outside/marker
            {script}",
            binary()
        );
        match manager.run("sh", &["-euc", &script]) {
            ran if matches!(ran.code, 0 | REFUSED) => Outcome::of(ran.code == 0, ran),
            ran => Outcome::Unclear(ran.to_string()),
        }
    })
}
