# The functions that a client runs on a host over ssh. POSIX sh, with the tools of coreutils or BusyBox.
# A function that describes something prints KEY=VALUE lines, and a true flag is `yes`.
set -u
cd /
login_path=$PATH
# sudo and ssh leave out some of these.
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
socket=/run/wharfie/wharfie.sock

# flag KEY COMMAND...
flag() {
    key=$1
    shift
    if "$@" >/dev/null 2>&1; then echo "$key=yes"; else echo "$key=no"; fi
}

has_word() { case $2 in *"$1"*) ;; *) return 1 ;; esac; }
has_systemd() { [ -d /run/systemd/system ]; }
has_unit() { [ -e /etc/systemd/system/wharfie.service ] || [ -e /usr/lib/systemd/system/wharfie.service ]; }

# in_turn COMMAND: a command outlives the ssh that Ctrl-C has ended, so the one that undoes it must wait for it. Locking a
# directory leaves no file behind. Any user can hold that lock, so the wait has a limit.
in_turn() {
    exec 9</etc
    timeout 130 flock 9
    eval "$1" 9<&-
}

# Runs as the user who has logged in.
describe_login() {
    echo "system=$(uname -s)"
    echo "machine=$(uname -m)"
    echo "user=$(id -un)"
    echo "connection=${SSH_CONNECTION:-}"
    echo "program=$(PATH=$login_path command -v wharfie)"
    flag root [ "$(id -u)" = 0 ]
    [ "$(id -u)" = 0 ] || flag sudo sudo -n true
    flag in_group has_word " wharfie " " $(id -Gn) "
    flag local_bin has_word :/usr/local/bin: ":$login_path:"
}

# describe_host PROGRAM
describe_host() {
    echo "identity=$(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)"
    echo "service_pid=$(service_pid "$1")"
    echo "detached_pid=$(detached_pid "$1")"
    flag nft command -v nft
    flag docker command -v docker
    flag systemd has_systemd
    flag unit has_unit
    flag enabled systemctl is-enabled wharfie.service
    flag group getent group wharfie
    flag socket [ -S $socket ]
    flag data_root [ -e /var/lib/wharfie ]
    flag exec_root [ -e /run/wharfie ]
    flag unlock_key [ -e /run/wharfie/unlock-key ]
}

# service_pid PROGRAM: prints the process of the service, if it runs this file.
service_pid() {
    has_systemd || return 0
    pid=$(systemctl show --property MainPID --value wharfie.service)
    if [ "/proc/$pid/exe" -ef "$1" ]; then echo "$pid"; fi
}

# detached_pid PROGRAM: prints the process of the node that a command has started from this file.
detached_pid() {
    for process in /proc/[0-9]*; do
        [ "$process/exe" -ef "$1" ] || continue
        has_word " agent --detached --host unix://$socket " "$(tr '\0' ' ' <"$process/cmdline")" || continue
        # Its children have the same command line until they execute their own program.
        read -r pid _ _ _ _ session _ <"$process/stat" || continue
        if [ "$pid" = "$session" ]; then echo "$pid"; fi
    done 2>/dev/null
}

# check_program FILE SIZE: prints the version of an upload, if it is complete and can run a node with this host's settings.
check_program() {
    [ "$(wc -c <"$1")" -eq "$2" ] || { echo "the copy is incomplete" >&2; return 1; }
    chmod 755 "$1" && timeout 60 "$1" agent --validate >/dev/null && sync "$1" || return
    echo "version=$(timeout 60 "$1" version --short)"
}

# with_journal COMMAND...: systemd would wait forever for a node to start, and does not say why it has failed.
with_journal() {
    timeout 120 "$@" >/dev/null && return
    status=$?
    if has_systemd && has_unit; then journalctl --quiet --unit wharfie --lines 10 --output cat >&2; fi
    return $status
}

# start_node PROGRAM: a command that needs the node starts it, as a service if there is one.
start_node() { with_journal "$1" --host "unix://$socket" system dial-stdio; }

# `docker -H ssh://HOST` runs `docker system dial-stdio` on the host.
# add_docker_command FILE PROGRAM
add_docker_command() {
    set -C
    cat >"$1" <<SCRIPT && chmod 755 "$1"
#!/bin/sh
# Installed by wharfie, so that "docker -H ssh://" reaches this host. It gives way to a Docker that is installed later.
for docker in /usr/bin/docker /snap/bin/docker; do
    [ ! -x \$docker ] || exec \$docker "\$@"
done
case "\$*" in *"system dial-stdio") exec "$2" "\$@" ;; esac
echo "docker: this host runs wharfie. Use the command wharfie here, or docker -H ssh://HOST on another machine." >&2
exit 127
SCRIPT
}

# replace_program PROGRAM: restarts the node from PROGRAM.new, and keeps PROGRAM.previous.
replace_program() {
    service=$(service_pid "$1")
    ln -f "$1" "$1.previous" && mv -f "$1.new" "$1" || return
    if [ -n "$service" ]; then
        with_journal systemctl restart wharfie.service
    else
        "$1.previous" agent stop >/dev/null && start_node "$1"
    fi
}

# describe_previous PROGRAM: prints the version of the program that replace_program has kept, if there is one.
describe_previous() {
    [ -e "$1.previous" ] && ! [ "$1.previous" -ef "$1" ] || return 0
    echo "version=$(timeout 60 "$1.previous" version --short)"
}

# restore_program PROGRAM: undoes replace_program, however far that got.
restore_program() {
    [ -e "$1.previous" ] && ! [ "$1.previous" -ef "$1" ] || return 0
    failed=$(detached_pid "$1")
    mv -f "$1.previous" "$1" || return
    "$1" agent stop >/dev/null
    # A node that hangs before it listens cannot be asked to stop.
    [ -z "$failed" ] || kill -KILL $failed 2>/dev/null
    if has_systemd && has_unit; then
        with_journal systemctl restart wharfie.service
    else
        start_node "$1"
    fi
}
