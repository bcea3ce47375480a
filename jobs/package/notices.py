"""notices.py TARGET PACKAGE...  prints the licences of the libraries in the binaries, each distinct text once."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

LICENCE_FILE = re.compile(r"licen[cs]e|notice|copyright", re.IGNORECASE)


def cargo(*arguments):
    return subprocess.check_output(["cargo", "--locked", "--quiet", *arguments], encoding="utf-8")


def linked_crates(target, packages):
    selected = [f"--package={package}" for package in packages]
    tree = cargo("tree", "--edges=normal,no-proc-macro", "--prefix=none", "--target", target, *selected)
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    crates = json.loads(cargo("metadata", "--format-version=1", "--filter-platform", target))["packages"]
    return [crate for crate in crates if crate["source"] and (crate["name"], "v" + crate["version"]) in linked]


def licence_texts(crate):
    """Searches subdirectories too, because bundled C libraries have their own licences."""
    files = sorted(Path(crate["manifest_path"]).parent.rglob("*"))
    found = [file for file in files if file.is_file() and LICENCE_FILE.match(file.name)]
    texts = [file.read_text(encoding="utf-8", errors="replace").strip() for file in found]
    return texts or ["These crates name their licence but ship no text of it."]


def main(target, *packages):
    users = defaultdict(set)
    for crate in linked_crates(target, packages):
        for text in licence_texts(crate):
            users[text].add("{name} {version} ({license})".format(**crate))
    print("logferry is licensed under Apache-2.0; see the file LICENSE. It contains the following libraries.")
    for text, crates in users.items():
        print("", "=" * 80, *sorted(crates), "", text, sep="\n")


sys.stdout.reconfigure(encoding="utf-8")
main(*sys.argv[1:])
