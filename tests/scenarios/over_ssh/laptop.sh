# Gives the current mount namespace an ssh key and configuration. Runs in the laptop's directory; $1 is the program under test.
mkdir bin .ssh
# Every server gets a copy, and debug information is a third of it.
strip -o bin/wharfie "$1"
ssh-keygen -q -t ed25519 -N '' -f key
cat >ssh_config <<CONFIG
Host third-without-key
    PubkeyAuthentication no
Host third third-without-key
    HostName 10.77.0.3
    User root
Host *
    IdentityFile $PWD/key
    UserKnownHostsFile $PWD/known_hosts
    StrictHostKeyChecking accept-new
    BatchMode yes
    LogLevel ERROR
CONFIG
mount --bind ssh_config /etc/ssh/ssh_config
