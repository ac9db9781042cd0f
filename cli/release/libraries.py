"""Describes the libraries in a binary.

    libraries.py notices TARGET     their license texts, which every copy of the binary must include
    libraries.py sbom TARGET        a software bill of materials, in CycloneDX 1.5

TARGET is a target of rustc. Run it in the root of the repository.
"""

import collections
import json
import pathlib
import subprocess
import sys
import tomllib

LICENSE_FILES = ("licen", "copying", "notice", "copyright", "unlicense")


def output_of(*command):
    return subprocess.run(command, stdout=subprocess.PIPE, check=True, text=True).stdout


def libraries(target):
    """The packages that are linked into the binary, without build and test dependencies."""
    tree = output_of(
        "cargo", "tree", "--locked", "--package=wharfie", f"--target={target}", "--edges=normal,no-proc-macro", "--prefix=none"
    )
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(output_of("cargo", "metadata", "--format-version=1", "--locked", f"--filter-platform={target}"))
    packages = [package for package in metadata["packages"] if (package["name"], "v" + package["version"]) in linked]
    return sorted((package for package in packages if package["source"]), key=lambda package: package["id"])


def print_notices(target):
    """Prints each text once, below the libraries that use it."""
    users = collections.defaultdict(list)
    for package in libraries(target):
        title = "{name} {version} ({license})".format(**package)
        folder = pathlib.Path(package["manifest_path"]).parent
        texts = sorted(path for path in folder.iterdir() if path.is_file() and path.name.lower().startswith(LICENSE_FILES))
        for path in texts:
            users[path.read_text(errors="replace").strip()].append(title)
        if not texts:
            users["No licence text comes with it."].append(title)
    for text, titles in users.items():
        print("=" * 100, *dict.fromkeys(titles), "", text, "", sep="\n")


def component(kind, package):
    # Older packages write `MIT/Apache-2.0`, which is not an SPDX expression.
    licenses = [{"expression": " OR ".join(part.strip() for part in package["license"].split("/"))}]
    return {"type": kind, "name": package["name"], "version": package["version"], "licenses": licenses}


def print_sbom(target):
    """Prints no time and no serial number, so that one commit always has the same document."""
    locked = tomllib.loads(pathlib.Path("Cargo.lock").read_text())["package"]
    checksums = {(package["name"], package["version"]): package.get("checksum") for package in locked}
    own = tomllib.loads(pathlib.Path("Cargo.toml").read_text())["workspace"]["package"]
    components = [
        component("library", package)
        | {
            "purl": f"pkg:cargo/{package['name']}@{package['version'].replace('+', '%2B')}",
            "hashes": [{"alg": "SHA-256", "content": checksums[package["name"], package["version"]]}],
        }
        for package in libraries(target)
    ]
    standard = {"name": "rust-std", "version": output_of("rustc", "--version").split()[1], "license": "MIT OR Apache-2.0"}
    metadata = {
        "component": component("application", own | {"name": "wharfie"}),
        "properties": [{"name": "cdx:rustc:sbom:target:triple", "value": target}],
    }
    document = {"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "metadata": metadata}
    print(json.dumps(document | {"components": [*components, component("library", standard)]}, indent=2))


match sys.argv[1:]:
    case ["notices", target]:
        print_notices(target)
    case ["sbom", target]:
        print_sbom(target)
    case _:
        sys.exit(__doc__)
