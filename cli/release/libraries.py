"""Prints the license texts of all libraries in the binary. Each text appears once, below the libraries that use it.

The licenses require that every copy of the binary includes their notices.
"""

import collections
import json
import pathlib
import subprocess

NAMES = ("licen", "copying", "notice", "copyright", "unlicense")


def packages():
    """The libraries for Linux, excluding build and test dependencies."""
    command = ["cargo", "metadata", "--format-version=1", "--locked", "--filter-platform=x86_64-unknown-linux-gnu"]
    metadata = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    dependencies = {
        node["id"]: [
            dependency["pkg"]
            for dependency in node["deps"]
            if any(kind["kind"] is None for kind in dependency["dep_kinds"])
        ]
        for node in metadata["resolve"]["nodes"]
    }
    reached, waiting = set(), list(metadata["workspace_members"])
    while waiting:
        package = waiting.pop()
        if package not in reached:
            reached.add(package)
            waiting += dependencies[package]
    return [package for package in metadata["packages"] if package["id"] in reached and package["source"]]


def main():
    users = collections.defaultdict(list)
    for package in sorted(packages(), key=lambda package: package["name"]):
        title = "{name} {version} ({license})".format(**package)
        folder = pathlib.Path(package["manifest_path"]).parent
        texts = sorted(path for path in folder.iterdir() if path.is_file() and path.name.lower().startswith(NAMES))
        for path in texts:
            users[path.read_text(errors="replace").strip()].append(title)
        if not texts:
            users["No licence text comes with it."].append(title)
    for text, titles in users.items():
        print("=" * 100, *dict.fromkeys(titles), "", text, "", sep="\n")


main()
