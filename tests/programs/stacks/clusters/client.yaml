# The client that clusters.rs adds to each of these stacks. A stack sets $REQUEST and $READ for ../client.sh, and
# $IS_COMPLETE, a command that succeeds if the program says that all of its members are working.
#
# A member that stops closes its connections, and may cause an election, so the clients of clusters try again. A request
# then fails only if the cluster takes no writes for the 15 seconds that ../client.sh allows.
services:
  client:
    entrypoint: [sh, /client.sh]
    init: true
    user: root
    restart: always
    environment: {SHARDS: 1, PAUSE: 0.5}
    configs: [client.sh]
    volumes: ["${DIRECTORY}/journal:/journal"]
    deploy: {placement: {constraints: [node.role == manager]}}
configs:
  client.sh: {file: ../client.sh}
