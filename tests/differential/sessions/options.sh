yaml() { python3 -c 'import sys, yaml, json; print(json.dumps(yaml.safe_load(sys.stdin), sort_keys=True))'; }
printed() { compose config "$@" | yaml; }

echo 'services: {a: {image: "${A:-x}${B:+y}"}}' >compose.yaml
fact "variables as YAML" printed --variables --format yaml
service "pre_start: [{command: a}, {command: b, image: other}]"
fact "no variables as YAML" printed --variables --format yaml
fact "image of a step" printed
fact "hash with a step" compose config --hash a
echo 'include: [one.yaml, two.yaml]' >compose.yaml
echo '{services: {a: {image: one, dns: [1.1.1.1], networks: [n]}}, networks: {n: {internal: true}}}' >one.yaml
echo '{services: {a: {image: two, dns: [2.2.2.2], user: two}}, networks: {n: {labels: {a: b}}}}' >two.yaml
fact "included twice" printed

cat >"$DOCKER_CONFIG/config.json" <<'END'
{"psFormat": "{{.Names}} is {{.State}}",
 "proxies": {"default": {"httpProxy": "http://a", "httpsProxy": "http://b", "noProxy": "c", "ftpProxy": "d"}}}
END
service "init: true, environment: {HTTP_PROXY: own, no_proxy: '', ftp_proxy: }"
proxies() { "$@" env | grep -i proxy | sort; }
compose up -d >&2
fact "proxies of a service" proxies compose exec -T a
fact "proxies of run" proxies compose run --rm -T -e NO_PROXY=option a
fact "psFormat" compose ps
fact "psFormat overridden" compose ps --format '{{.Service}}'
for command in "events --until 0s" logs ps volumes pause; do
    status "$command of an unknown service" compose $command nosuch
done
before=$(compose ps -q)
echo '{"proxies": {"default": {"httpProxy": "http://changed"}}}' >"$DOCKER_CONFIG/config.json"
compose up -d >&2
[ "$(compose ps -q)" = "$before" ] && kept=yes || kept=no
echo "proxies changed, container kept: $kept"
compose down >&2

mkdir context
printf 'FROM busybox:1.35\nENV a=1\nRUN echo out; echo error >&2\n' >context/Dockerfile
build() { DOCKER_BUILDKIT=0 docker build --network none context >output; }
build
fact "build stderr is red" said "$(printf '\033')\[91merror"
fact "build stdout is not" said "$(printf '\033')\[91mout"
build
fact "build cached steps" grep -c "Using cache" output
