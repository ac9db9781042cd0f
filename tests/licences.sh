#!/bin/sh
# Checks that every dependency may be used under a license that deny.toml allows.
set -eu
cd "$(dirname "$0")/.."
cargo metadata --format-version 1 --locked --filter-platform x86_64-unknown-linux-gnu | python3 -c '
import json, re, sys, tomllib

with open("deny.toml", "rb") as file:
    allowed = set(tomllib.load(file)["licenses"]["allow"])

def is_allowed(expression):
    """Evaluates an SPDX expression, in which OR binds weaker than AND, and + means or later."""
    text = expression.replace("/", " OR ")
    terms = re.findall(r"\(|\)|(?:(?!\b(?:AND|OR)\b)[^()])+|AND|OR", text)
    words = {"AND": "and", "OR": "or", "(": "(", ")": ")"}
    terms = [term.strip() for term in terms if term.strip()]
    return eval(" ".join(words.get(term) or str(term.removesuffix("+") in allowed) for term in terms))

refused = [
    "{name} {version}: {license}".format(**package)
    for package in json.load(sys.stdin)["packages"]
    if not is_allowed(package["license"] or "none")
]
sys.exit("\n".join(["licences that deny.toml does not allow:", *refused]) if refused else 0)
'
