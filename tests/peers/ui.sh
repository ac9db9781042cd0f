#!/usr/bin/env bash
# The web UI in a real browser: it shows a change within a second, even after its node has restarted, and its dialogs do
# what they show. tests/scenarios/browser.rs tries it on a cluster.
#
#   tests/peers/ui.sh             needs root, chromium, python3, busybox-static, iproute2
#
# The host is a network namespace of this script; nothing is left behind.
set -eu
cd "$(dirname "$0")/../.."

for program in "${CHROMIUM:-chromium}" python3 busybox ip unshare; do
    command -v "$program" >/dev/null || { echo "skipped: $program is not installed"; exit 77; }
done
wharfie=${WHARFIE:-target/debug/wharfie}
[ -x "$wharfie" ] || { echo "build it first: cargo build" >&2; exit 1; }
wharfie=$(realpath "$wharfie")

if [ -z "${INSIDE:-}" ]; then
    # Runs in its own network, mount and PID namespaces, so leftovers are killed when the first process exits.
    INSIDE=yes exec unshare --net --mount --pid --fork --kill-child --mount-proc --propagation private "$0" "$@"
fi

dir=$(mktemp -d)
trap 'umount -Rl "$dir" 2>/dev/null || true; rm -rf "$dir"' EXIT
mount -t tmpfs tmpfs "$dir"
ip link set lo up
export dir wharfie WHARFIE_HOST=unix://$dir/wharfie.sock

mkdir -p "$dir/root/bin" "$dir/shop"
cp "$(command -v busybox)" "$dir/root/bin/busybox"
ln -s busybox "$dir/root/bin/sleep"
tar -C "$dir/root" -cf "$dir/busybox.tar" .
cat >"$dir/shop/compose.yaml" <<'FILE'
services:
  web: {image: 'busybox:1', init: true, command: sleep 1000000, ports: ['8080:80'], volumes: ['data:/data']}
volumes: {data: {}}
FILE

PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=tests/peers/support python3 - <<'PYTHON'
import os, pathlib, subprocess, sys, time
from browser import Browser

folder = pathlib.Path(os.environ["dir"])


def wharfie(*words, **options):
    return subprocess.run([os.environ["wharfie"], *words], cwd=folder / "shop", stderr=subprocess.DEVNULL, **options)


def start_node():
    """Starts the node, and returns its process when it answers."""
    places = ["--data-root", folder / "data", "--exec-root", folder / "exec", "-H", os.environ["WHARFIE_HOST"]]
    node = subprocess.Popen([os.environ["wharfie"], "agent", *places], stderr=open(folder / "log", "a"))
    while not (folder / "wharfie.sock").exists() or wharfie("node", "ls", stdout=subprocess.DEVNULL).returncode:
        assert node.poll() is None, (folder / "log").read_text()[-2000:]
        time.sleep(0.1)
    return node


def scale(number):
    """Returns the time from the end of a scale until the page shows it."""
    wharfie("up", "-d", "--scale", f"web={number}", check=True)
    begin = time.monotonic()
    page.wait(f"document.querySelector('.containers span:last-child')?.textContent === '{number} of {number}'", 20)
    return time.monotonic() - begin


def check(what, seconds):
    print(f"{'ok    ' if seconds < 1 else 'FAILED'} {what} ({seconds * 1000:.0f} ms)")
    return seconds < 1


def check_scale_dialog():
    """The button carries out what the dialog shows, and nothing else."""
    agree = "document.querySelector('#dialog .primary')"

    def enter(number):
        page.evaluate(f"""(() => {{
            const input = document.querySelector('#dialog input');
            input.value = '{number}';
            input.dispatchEvent(new Event('input'));
        }})()""")

    page.evaluate("location.hash = '#/service/shop/web'")
    page.wait("!!document.querySelector('.actions button')")
    page.evaluate("[...document.querySelectorAll('.actions button')].find((button) => button.textContent === 'Scale…').click()")
    for number in ["20000", "1.5", "-1", ""]:
        enter("0")
        page.wait(f"!{agree}.disabled")
        enter(number)
        assert page.evaluate(f"{agree}.disabled"), f"the dialog takes `{number}` for a number of containers"
    print("ok     an invalid number withdraws the plan before it")
    enter("4")
    page.wait(f"!{agree}.disabled")
    scale(2)
    page.evaluate(f"{agree}.click()")
    page.wait(f"document.getElementById('dialog').textContent.includes('has changed in the meantime') && !{agree}.disabled")
    page.evaluate(f"{agree}.click()")
    page.wait("!document.getElementById('dialog').open")
    print("ok     a plan that is out of date is made again")


def check_details():
    """The panel of a healthy service says where it is."""
    page.evaluate("location.hash = '#/service/shop/web'")
    page.wait("/busybox:1.*8080:80.*shop_data:.data/.test(document.querySelector('.details')?.textContent)")
    print("ok     the panel has the image, the ports and the mounts")


def check_single_containers():
    """A program that ends at once is a problem, and a container that was only created is none."""
    quiet = {"stdout": subprocess.DEVNULL, "check": True}
    wharfie("container", "run", "-d", "--name", "crash", "--restart", "always", "busybox:1", "busybox", "false", **quiet)
    wharfie("container", "create", "--name", "later", "busybox:1", "sleep", "1", **quiet)
    page.wait("/crashexit code 1, \\d+ restarts?/.test(document.getElementById('problems').textContent)")
    page.wait("""document.querySelector('a[data-service="/later"]')?.closest('tr').querySelector('.state').textContent === 'created'""")
    print("ok     a program that keeps ending is on top, a created container is not")


node = start_node()
wharfie("image", "import", folder / "busybox.tar", "busybox:1", stdout=subprocess.DEVNULL, check=True)
wharfie("up", "-d", "--wait", check=True)
view = subprocess.Popen([os.environ["wharfie"], "ui"], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
with Browser() as page:
    page.open(view.stdout.readline().strip())
    page.wait("!!document.querySelector('a[data-service]')")
    passed = check("a change is visible within a second", scale(3))
    node.terminate()
    node.wait()
    node = start_node()
    page.wait("document.getElementById('connection').className === 'ok'", 20)
    passed &= check("the same after a restart of the node", scale(5))
    check_scale_dialog()
    check_details()
    check_single_containers()
view.kill()
sys.exit(not passed)
PYTHON
