# Turns the current namespaces into an empty server with sshd. Runs in the server's directory; $1 is the laptop's directory.
mkdir etc etc-work lib bin home
mount -t overlay -o "lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/etc-work" etc /etc
mount -t tmpfs -o mode=755 run /run
mount --bind bin /usr/local/bin
mount --bind lib /var/lib
mount --make-private /var/lib
mount --make-shared /var/lib
# An empty server lacks these programs, whatever this machine has.
for program in docker dockerd firewall-cmd sudo ufw; do
    for directory in /usr/bin /usr/sbin; do
        [ ! -e "$directory/$program" ] || mount --bind /dev/null "$directory/$program"
    done
done
rm -rf /etc/wharfie
# The test's cleanup looks for containers here.
ln -s "$PWD/lib/wharfie" data
sed -i "/^root:/s|:/root:.*|:$PWD/home:/bin/sh|" /etc/passwd
sed -i '/^root:/s/:[^:]*:/:*:/' /etc/shadow
echo 'ann:*:61000:61000::/:/bin/sh' >>/etc/passwd
mkdir /run/sshd
cp "$1/key.pub" /etc/ssh/keys
ssh-keygen -q -t ed25519 -N '' -f host-key
/usr/sbin/sshd -f /dev/null -h "$PWD/host-key" -E "$PWD/sshd.log" \
    -o AuthorizedKeysFile=/etc/ssh/keys -o StrictModes=no -o PidFile=none
