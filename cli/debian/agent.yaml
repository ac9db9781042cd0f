# Settings for this host's node, named as in Docker's daemon.json. Remove the `#` before a setting to enable it; the values are
# examples. `wharfie agent --validate` checks the file, and `systemctl restart wharfie` applies it. Containers keep running.

# The directories for images, volumes and state, and for the files of running containers.
#data-root: /srv/wharfie
#exec-root: /run/wharfie

# Who may use the node's API: members of a group, and clients on other machines with a certificate.
#group: wharfie
#hosts: [unix:///run/wharfie/wharfie.sock, tcp://0.0.0.0:2376]
#tlsverify: true
#tlscacert: /etc/wharfie/ca.pem
#tlscert: /etc/wharfie/cert.pem
#tlskey: /etc/wharfie/key.pem

# Images: the node as a registry, mirrors of Docker Hub, registries without TLS, and which images may run.
#registry: {name: registry.example.org, listen: 0.0.0.0:5000, htpasswd: /etc/wharfie/htpasswd}
#registry-mirrors: [https://mirror.example.org]
#insecure-registries: [registry.example.org:5000]
#image-policy: [{images: "*", allow: always}]
#image-gc: {high-threshold: 85, low-threshold: 80, min-age: 2m, max-age: 168h}

# Networks: the address pools for automatic subnets, and the MTU.
#default-address-pools: [{base: 10.200.0.0/16, size: 24}]
#mtu: 1400

# Defaults for containers.
#log-driver: json-file
#log-opts: {max-size: 20m, max-file: 5}
#dns: [192.0.2.53]
#dns-search: [example.org]
#dns-opts: [ndots:1]
#default-ulimits: {nofile: 65536}
#userns-remap: default

# The source of certificates for domains.
#acme: {email: admin@example.org}

# The load balancers in front of ports 80 and 443.
#trusted-proxies: [192.0.2.0/24]
#proxy-protocol: false

# Information about this node for the scheduler.
#labels: {disk: ssd}
#node-generic-resources: [gpu=2]

# Monitoring, and scheduled backups of the cluster.
#metrics-addr: 0.0.0.0:9323
#metrics-allow: [192.0.2.0/24]
#readiness: {address: "0.0.0.0:9324", delay: 10s}
#webhooks: [{url: "https://ntfy.example.org/ops", alerts: ntfy}, {url: "https://hooks.example.org/wharfie"}]
#ui: {address: "0.0.0.0:8443", tlscert: /etc/wharfie/ui.pem, tlskey: /etc/wharfie/ui-key.pem}
#read-only-socket: /run/wharfie/read-only.sock
#backup: {directory: /var/backups/wharfie, interval: 24h, keep: 7}
#log-format: text
#log-level: info
