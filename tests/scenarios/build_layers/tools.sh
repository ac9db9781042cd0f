# Copies the host's programs for capabilities, ACLs and exact times into the directory $1, which becomes /tools in an image.
set -e
mkdir -p "$1/bin" "$1/lib"
for name in find touch setcap getcap setfacl setfattr getfattr; do
    program=$(PATH=$PATH:/usr/sbin:/sbin command -v "$name")
    cp "$program" "$1/bin/"
    cp $(ldd "$program" | grep -o '/[^ ]*') "$1/lib/"
    printf '#!/bin/sh\nexec /tools/lib/ld-* --library-path /tools/lib /tools/bin/%s "$@"\n' "$name" >"$1/$name"
    chmod 755 "$1/$name"
done
