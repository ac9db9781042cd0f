//! Tests `cli/release/install.sh` with releases whose program is a script, on machines whose `uname` is one too.

use std::fs;
use std::process::Command;

use crate::TestProject;

/// `release VERSION` makes the directory VERSION. `install MACHINE ARGUMENT…` runs the script on such a machine.
const SETUP: &str = r#"
release() {
    mkdir "$1"
    for platform in linux-amd64 linux-arm64 darwin-arm64; do
        printf '#!/bin/sh\necho %s\n' "$1-$platform" >wharfie && chmod +x wharfie
        tar -czf "$1/wharfie-$1-$platform.tar.gz" wharfie
    done
    (cd "$1" && sha256sum -- * >SHA256SUMS)
}
install() {
    mkdir -p fake && printf '#!/bin/sh\n[ $1 = -s ] && echo %s || echo %s\n' $1 >fake/uname && chmod +x fake/uname
    shift
    PATH="$PWD/fake:$PWD/my prefix/bin:$PATH" sh install.sh --prefix "my prefix" "$@" || echo "exit $?"
}
installed() { "my prefix/bin/wharfie" && (cd "my prefix" && find . -type f | LC_ALL=C sort); }
release 0.1.0
release 0.2.0
"#;

fn run(steps: &str) -> String {
    let project = TestProject::empty();
    let script = include_str!("../../cli/release/install.sh");
    fs::write(project.path().join("install.sh"), script).unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("exec 2>&1\n{SETUP}{steps}")]);
    project.transcript(shell.current_dir(project.path()).output().unwrap())
}

#[test]
fn installs_the_program_for_this_machine_and_the_archives_for_servers() {
    let steps = "install 'Linux aarch64' 0.1.0; install 'Darwin arm64' 0.2.0; installed";
    let expected = "\
Installed wharfie 0.1.0-linux-arm64 as [DIR]/my prefix/bin/wharfie.
Installed wharfie 0.2.0-darwin-arm64 as [DIR]/my prefix/bin/wharfie.
0.2.0-darwin-arm64
./bin/wharfie
./lib/wharfie/SHA256SUMS
./lib/wharfie/wharfie-0.2.0-linux-amd64.tar.gz
./lib/wharfie/wharfie-0.2.0-linux-arm64.tar.gz
";
    assert_eq!(run(steps), expected);
}

#[test]
fn a_file_that_does_not_match_its_checksum_changes_nothing() {
    let steps = "install 'Linux x86_64' 0.1.0 >/dev/null
        echo >>0.2.0/wharfie-0.2.0-linux-arm64.tar.gz
        install 'Linux x86_64' 0.2.0; installed";
    let expected = "\
error: wharfie-0.2.0-linux-arm64.tar.gz does not match its checksum in SHA256SUMS
hint: The file is damaged or has been changed. Nothing was installed.
exit 1
0.1.0-linux-amd64
./bin/wharfie
./lib/wharfie/SHA256SUMS
./lib/wharfie/wharfie-0.1.0-linux-amd64.tar.gz
./lib/wharfie/wharfie-0.1.0-linux-arm64.tar.gz
";
    assert_eq!(run(steps), expected);
}

#[test]
fn refuses_other_machines_and_downloads_without_tls() {
    let steps = "install 'Darwin x86_64' 0.1.0; install 'Linux x86_64' http://example.com
        sed -i /linux-amd64/d 0.1.0/SHA256SUMS; install 'Linux x86_64' 0.1.0";
    let expected = "\
error: there is no release for Darwin on x86_64
hint: Releases are for Linux on amd64 and arm64, and for macOS on arm64.
exit 1
error: http://example.com is not an https:// URL
hint: Whoever can change a download can change its checksum too.
exit 1
error: 0.1.0/SHA256SUMS lists no archive for linux-amd64
exit 1
";
    assert_eq!(run(steps), expected);
}
