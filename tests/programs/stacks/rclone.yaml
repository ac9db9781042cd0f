services:
  server:
    image: rclone
    command:
      - sh
      - -c
      - |
        # rclone leaves a dead mount behind if a file is open when it stops.
        umount -l /share/mount 2>/dev/null
        mkdir -p /data/keys /share/mount && exec rclone mount --allow-other /data /share/mount
    devices: [/dev/fuse]
    cap_add: [SYS_ADMIN]
    security_opt: [apparmor=unconfined]
    volumes: ["${DIRECTORY}/share:/share:rshared"]
    healthcheck: {test: [CMD, test, -d, /share/mount/keys]}
  client:
    volumes: ["${DIRECTORY}/share:/share:rslave"]
    environment:
      # The directory exists only in the mount. Unlike the shell, `cp` reports an error of close(2).
      REQUEST: cp /etc/hostname /share/mount/keys/$$KEY
      READ: ls /share/mount/keys
