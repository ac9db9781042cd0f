# make:      creates a file of every type in a directory for each change
# change:    applies each change, and nothing else, to its own directory
# describe:  prints every property of these files; with a second argument, times are cut to whole seconds
set -e
cd /t

changes() {
    cat <<'END'
/tools/setcap cap_net_raw+ep file
/tools/setcap -r rich
/tools/setcap cap_chown+p rich
/tools/setfattr -n user.new -v 1 file dir
/tools/setfattr -n user.old -v 2 rich richdir
/tools/setfattr -x user.old rich richdir
/tools/setfacl -m u:7:r file dir pipe device
/tools/setfacl -m u:7:r rich richdir
/tools/setfacl -b rich richdir
/tools/setfacl -d -m u:7:rwx full
/tools/setfacl -k richdir
chown -h 5 file dir link pipe device
chgrp -h 6 file dir link pipe device
chown -R 5:6 .
chmod 1710 file dir pipe device
chmod 6751 file dir pipe device
/tools/touch -h -d @9 file dir link pipe device
/tools/touch -h -d @5.25 file dir link pipe device
/tools/touch -h -d @-2.25 file dir link pipe device
/tools/touch -d @9 full; : >>full/child
rm -r file dir link pipe device full
rm pipe device; mkfifo device; mknod pipe c 1 3
rm device; mknod device c 1 5; /tools/touch -d @5 device
rm link; ln -s ./dir//../file link; /tools/touch -h -d @5 link
echo 2 >file; /tools/touch -d @5 file
cp -p one new; mv new one
ln file second
rm -r full; mkdir full; /tools/touch -d @5 full
: >>file; : >>rich; chmod u+r dir pipe; chown -h 0 link
END
}

make() {
    mkdir dir richdir full
    echo 1 | tee file rich one full/child >/dev/null
    ln one two; ln -s dir/../file link; mkfifo pipe; mknod device c 1 3
    /tools/setfattr -n user.old -v 1 rich richdir
    /tools/setfacl -m u:8:r rich richdir
    /tools/setfacl -d -m u:8:r richdir
    /tools/setcap cap_net_raw+ep rich
    /tools/touch -h -d @5 * full/child .
}

if [ "$1" = describe ]; then
    /tools/find . -mindepth 1 -printf '%p %y %m %U:%G %l %T@\n' | sed "${2:+s/[.][0-9]*$//}" | sort
    # The link count of a file whose other name was replaced is undefined in overlayfs.
    /tools/find . ! -type d ! -name two | sort | xargs stat -c "%n %t:%T %s$([ -n "$2" ] || echo ' %h')"
    /tools/find . -type f | sort | xargs sha256sum
    /tools/find . -mindepth 1 | sort | xargs /tools/getfattr -h -d -m '^(user|system|security.capability)'
    exit
fi
number=0
changes | while read -r change; do
    number=$((number + 1))
    mkdir -p $number
    (cd $number; if [ "$1" = make ]; then make; else eval "$change"; fi)
done
