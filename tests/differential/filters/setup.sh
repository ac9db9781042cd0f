# Creates the objects that `cases.txt` selects from. $1 is the archive of an image.
set -e
docker import -c 'LABEL tier=base' "$1" base:1
docker volume create --label tier=db used
docker volume create spare
docker network create --label tier=web front
docker network create unused
run() {
    name=$1
    shift
    docker run -d --name "$name" "$@" sleep 1000000
}
run web -p 81:80 -l tier=web -l team=a --network front base:1
run dns -p 5353:53/udp --expose 81 -l tier=dns -v used:/data base:1
run local --network host base:1
run alone --network none base:1
docker run --name done -p 82:80 --network front base:1 touch /file
docker run --name failed base:1 false || true
docker create --name new --network front base:1 true
docker commit -c 'LABEL tier=child' done child:1
# wharfie compares the ages of images in seconds.
sleep 1
docker commit done second:1
run derived child:1
docker pause alone
