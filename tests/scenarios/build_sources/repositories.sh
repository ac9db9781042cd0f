#!/bin/sh
# Creates bare repositories in $1/served: top, with the annotated tag v1.0, has the submodule middle, which has the submodule leaf.
set -eu
cd "$1"
export GIT_AUTHOR_NAME=a GIT_AUTHOR_EMAIL=a@b GIT_COMMITTER_NAME=a GIT_COMMITTER_EMAIL=a@b
child=
for name in leaf middle top; do
    git init -q -b main "$name.git"
    echo "$name" >"$name.git/file"
    printf 'FROM busybox:1.35\nCOPY . /src\nRUN echo "=> $(cat /src/vendor/vendor/file) $(find /src -name .git | wc -l)"\n' >"$name.git/Dockerfile"
    [ -z "$child" ] || git -C "$name.git" -c protocol.file.allow=always submodule -q add "../$child.git" vendor
    git -C "$name.git" add .
    git -C "$name.git" commit -qm "$name"
    child=$name
done
git -C top.git tag -a v1.0 -m v1.0
# The pinned commit is not the tip of its branch.
echo newer >leaf.git/file
git -C leaf.git commit -qam newer
# A branch and a tag with the same name.
git -C leaf.git branch both
git -C leaf.git tag both HEAD^
git init -q -b main --object-format=sha256 sha256.git
echo sha256 >sha256.git/file
git -C sha256.git add .
git -C sha256.git commit -qm sha256
for name in leaf middle top sha256; do
    git clone -q --bare "$name.git" "served/private/$name.git"
    git -C "served/private/$name.git" update-server-info
done
echo /private:x-access-token:hush >httpd.conf
