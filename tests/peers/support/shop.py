#!/usr/bin/env python3
"""Serves the web UI with the data of a fictional shop, for screenshots in the documentation and for work on the page.

    tests/peers/support/shop.py PORT [shop|small|large] [URL]      the page is at http://127.0.0.1:PORT/ui

Responds to the page's requests as a node would. `small` is one service on one host, `large` 100 services on 5 nodes. Another
manager is at URL.
"""

import json
import math
import pathlib
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PAGE = pathlib.Path(__file__).parents[3] / "agent/crates/api/src/ui/page"
TYPES = {".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml"}
NOW = time.time()
GIB = 1 << 30


def ago(seconds):
    return int((NOW - seconds) * 1e9)


def node(name, role, cpus=8, memory=32, **more):
    return {
        "id": name * 3, "hostname": name, "is_self": role == "leader", "status": "ready", "status_reason": "",
        "status_since": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(NOW - 44)), "availability": "active",
        "role": "worker" if role is None else "manager", "manager": role, "cpu_millis": cpus * 1000,
        "memory": memory * GIB, "running": 0, **more,
    }


def container(stack, name, slot, host, **more):
    text = f"{stack}-{name}-{slot}"
    return {
        "id": text.encode().hex(), "task": f"task-{text}", "name": text, "slot": slot, "node": host, "state": "running",
        "desired": "running", "at": ago(7200 + 977 * slot + 61 * len(name)), "reason": "", "exit_code": None,
        "start_error": None, "unhealthy_reason": None, "health": None, "current": True, "one_off": False, "restarts": 0,
        "restarted_after": None, "next_attempt": None, "waits_for_node": None, "warnings": [], **more,
    }


HEALTHY = {"status": "healthy", "failing_streak": 0, "retries": 3, "last_probe": None}


def service(stack, name, image, hosts, **more):
    rows = [container(stack, name, slot + 1, host, health=HEALTHY) for slot, host in enumerate(hosts)]
    return {
        "stack": stack, "name": name, "image": image, "wanted": len(hosts), "phase": "settled", "reason": "",
        "depends_on": [], "has_healthcheck": True, "attach": True, "is_scalable": True, "containers": rows,
        "pending_restarts": 0, "rollout": None, "job": None, **more,
    }


def shop():
    """Three managers and a worker. An update is in progress, and the search service runs out of memory."""
    nodes = [node("amsterdam", "leader"), node("berlin", "reachable"), node("copenhagen", "reachable"), node("dublin", None, 16, 64)]
    a, b, c, d = (row["hostname"] for row in nodes)
    web = service("shop", "web", "registry.shop.example/web:2.14.0", [a, b, c, d, a, b], phase="progressing", reason="", rollout={
        "phase": "updating", "reason": "", "started_at": ago(90), "ended_at": None, "updated": 3, "total": 6,
        "text": "3 of 6 updated, next in 4s",
    })
    for row in web["containers"][3:]:
        row["current"] = False
    for row in web["containers"][:3]:
        row["at"] = ago(40 + 20 * row["slot"])
    web["containers"][3].update(state="starting", health=None, current=True, at=ago(2), reason="starting")
    search = service("shop", "search", "opensearch:2.18", [d, None], phase="progressing", reason="0/4 nodes available: 4 with insufficient memory (needs 6 GiB, 3.1 GiB free)")
    search["containers"][1].update(state="pending", health=None, at=ago(310), reason=search["reason"])
    mail = service("shop", "mail", "registry.shop.example/mail:1.3.2", [c], phase="failed", reason="container shop-mail-1 exited (78): the file /etc/mail.conf is missing")
    mail["containers"][0].update(state="failed", health=None, desired="shutdown", exit_code=78, at=ago(130), restarts=5, reason="exit code 78")
    report = service("shop", "report", "registry.shop.example/report:0.9", [], is_scalable=False, job={
        "schedule": {}, "runs": [{"outcome": {"result": "completed"}}], "next_at": ago(-9000)}, reason="")
    rows = [
        web, search, mail, report,
        service("shop", "api", "registry.shop.example/api:2.14.0", [a, b, c, d]),
        service("shop", "checkout", "registry.shop.example/checkout:5.1.1", [b, c, d]),
        service("shop", "cache", "redis:7.4", [a]),
        service("shop", "db", "postgres:17", [b]),
        service("shop", "images", "imgproxy:3.27", [c, d]),
        service("monitoring", "grafana", "grafana:11.4", [d]),
        service("monitoring", "prometheus", "prometheus:3.0", [d]),
    ]
    return nodes, rows


def large():
    nodes = [node(f"node{n}", "leader" if n == 1 else "reachable" if n < 4 else None) for n in range(1, 6)]
    nodes[4].update(status="down", status_reason="heartbeat failure")
    rows = []
    for number in range(100):
        hosts = [f"node{(number + n) % 5 + 1}" for n in range(number % 5 + 1)]
        rows.append(service(f"team{number // 20}", f"service-{number:02}", f"registry.example/team/app-{number}:1.{number}", hosts))
    return nodes, rows


def small():
    return [node("vm", "leader", 2, 4)], [service("hello", "web", "nginx:1.22", ["vm"])]


ARGUMENTS = dict(enumerate(sys.argv))
KIND, OTHER = ARGUMENTS.get(2, "shop"), ARGUMENTS.get(3, "")
NODES, SERVICES = {"shop": shop, "small": small, "large": large}[KIND]()
if OTHER:
    NODES[1]["ui_url"] = OTHER


def complete():
    leader = NODES[0]["hostname"]
    cluster = {"manager": leader, "leader": leader, "warning": None}
    return {"revision": 5821, "is_complete": True, "cluster": cluster, "nodes": NODES, "services": SERVICES}


def wave(name, at):
    """Between 0.1 and 1, different for each name; `at` is a time in seconds."""
    seed, at = sum(name.encode()), at - NOW
    return 0.55 + 0.25 * math.sin(at / 5200 + seed) + 0.13 * math.sin(at / 911 + seed * 7) + 0.07 * math.sin(at / 353 + seed)


def history():
    times = [int(NOW) - 360 * step for step in range(59, -1, -1)]
    answer = []
    for host in NODES:
        name, cpus, memory = host["hostname"], host["cpu_millis"], host["memory"]
        containers = []
        for row in SERVICES:
            for one in row["containers"]:
                if one["node"] == name and one["state"] == "running":
                    size = 60 + sum(one["name"].encode()) * 7 % 500
                    points = [[at, [int(size * wave(row["name"], at)), int(size * (1 << 20) * (0.7 + 0.2 * wave(one["name"], at))), 0, 0, 0, 0]] for at in times]
                    containers.append({"name": one["name"], "stack": row["stack"], "service": row["name"], "points": points})
        points = [[at, int(cpus * 0.6 * wave(name, at)), int(memory * (0.4 + 0.2 * wave(name, at / 3)))] for at in times]
        answer.append({"name": name, "cpu_millis": cpus, "memory": memory, "points": points, "containers": containers})
    return {"step": 360, "nodes": answer, "silent_nodes": []}


def why(stack, name):
    row = next(row for row in SERVICES if (row["stack"], row["name"]) == (stack, name))
    waiting = [dict(one, since=one["at"], for_service=False) for one in row["containers"] if one["state"] != "running"]
    failures = [dict(one, reason="exit code 78") for one in row["containers"] if one["state"] == "failed"]
    nodes = [{"node": host["hostname"], "ineligible_reason": "needs 6 GiB of memory, 3.1 GiB free", "running": 0} for host in NODES]
    return {"stack": stack, "service": name, "wanted": row["wanted"], "running": 1, "phase": row["phase"], "reason": row["reason"],
            "waiting": waiting, "nodes": nodes, "unschedulable": None, "failures": failures, "unreachable_peers": [], "unhealthy": [], "warnings": [],
            "details": {"urls": [f"https://{name}.example.com/"], "ports": [], "mounts": [f"{stack}_{name}:/data"]}}


def plan(stack, action, body):
    names = body.get("services") or [row["name"] for row in SERVICES if row["stack"] == stack]
    services = []
    for name in names:
        row = next(row for row in SERVICES if row["name"] == name)
        change = {"name": name, "action": "keep", "containers_before": row["wanted"], "containers_after": row["wanted"]}
        if action == "scale":
            added = range(row["wanted"], max(row["wanted"], body["replicas"]))
            places = [{"container": f"{stack}-{name}-{slot + 1}", "node": NODES[slot % len(NODES)]["hostname"], "reason": ""} for slot in added]
            change.update(action="update", containers_after=body["replicas"], placements=places)
        elif action == "restart":
            change.update(restart="you requested it", replacement={"order": "stop_first", "parallelism": 1, "interrupts": row["wanted"] < 2})
        else:
            change.update(action="replace", differences=[{"attribute": "image", "before": row["image"], "after": "registry.shop.example/web:2.13.4"}],
                          replacement={"order": "start_first", "parallelism": 1, "interrupts": False})
        services.append(change)
    return {"plan": {"stack": stack, "services": services, "resources": [], "base": "base"}, "pins": {}, "warnings": []}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def answer(self, body, kind="application/json", status=200):
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(data)))
        self.send_header("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self' " + OTHER + "; require-trusted-types-for 'script'; trusted-types 'none'")
        self.end_headers()
        self.wfile.write(data)

    def stream(self, kind, lines):
        self.send_response(200)
        self.send_header("Content-Type", kind)
        self.send_header("Connection", "close")
        self.end_headers()
        try:
            for line in lines:
                self.wfile.write(line)
                self.wfile.flush()
        except OSError:
            pass
        self.close_connection = True

    def do_GET(self):
        path, _, _ = self.path.partition("?")
        parts = path.strip("/").split("/")
        if parts[0] == "ui":
            file = PAGE / (parts[1] if len(parts) > 1 else "index.html")
            return self.answer(file.read_bytes(), TYPES[file.suffix]) if file.exists() else self.answer({}, status=404)
        if path == "/x/overview/watch":
            return self.stream("application/x-ndjson", changes())
        if path == "/x/history":
            return self.answer(history())
        if path == "/events":
            return self.stream("application/json", events())
        if parts[-1] == "logs":
            return self.stream("application/vnd.docker.multiplexed-stream", log())
        if "why" in parts:
            return self.answer(why(parts[2], parts[4]))
        if parts[-1] == "deployments":
            rows = [{"number": n, "at": ago(90 + 86400 * (12 - n)), "by": "ann@amsterdam", "cause": "up", "changed": ["api", "web"], "outcome": "completed"} for n in range(8, 13)]
            return self.answer(rows)
        if "without" in parts:
            return self.answer(plan(parts[2], "restart", {}))
        return self.answer({"message": "page not found"}, status=404)

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length") or 0)) or "{}")
        parts = self.path.strip("/").split("/")
        if parts[0] == "ui":
            return self.answer({"page_token": "page", "ticket": "ticket"})
        if "plan" in parts:
            return self.answer(plan(parts[2], parts[-1], body))
        return self.answer({"revision": 5822, "warnings": [], "notes": []})


def changes():
    yield json.dumps(complete()).encode() + b"\n"
    while True:
        time.sleep(1)
        yield b'{"revision":5821}\n'


def events():
    for seconds, action, name in [(1900, "create", "shop-mail-1"), (1890, "start", "shop-mail-1"), (1880, "die", "shop-mail-1"), (60, "start", "shop-web-3"), (42, "health_status: healthy", "shop-web-3")]:
        event = {"Type": "container", "Action": action, "Actor": {"ID": name, "Attributes": {"name": name, "image": "web:2.14.0"}}, "time": int(NOW) - seconds, "timeNano": ago(seconds)}
        yield json.dumps(event).encode() + b"\r\n"
    while True:
        time.sleep(60)


def log():
    for number in range(60):
        at = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(NOW - 180 + 3 * number))
        slot = number % 3 + 1
        text = f"{at}.0{number:02}Z com.docker.swarm.node.id=n,com.docker.swarm.service.id=s,com.docker.swarm.task.id=task-shop-web-{slot} "
        text += f"GET /products/{number * 37 % 400} 200 {number % 7 + 3} ms" if number % 17 else "\x1b[33mwarning\x1b[0m: the basket service took 812 ms"
        data = text.encode() + b"\n"
        yield bytes([1 if number % 17 else 2, 0, 0, 0]) + len(data).to_bytes(4, "big") + data
    while True:
        time.sleep(60)


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
