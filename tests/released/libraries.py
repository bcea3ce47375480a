"""Turns the JSON messages of a cargo build into rustc arguments, one a line, that offer its libraries to a program."""

import json
import sys
import tomllib
from pathlib import Path


def nameable_packages() -> set[str]:
    """Returns the workspace's packages and their dependencies, as `name`, or `name version` if several are locked."""
    packages = tomllib.loads(Path("Cargo.lock").read_text())["package"]
    ours = [package for package in packages if "source" not in package]
    return {name for package in ours for name in [package["name"], *package.get("dependencies", [])]}


def main() -> None:
    nameable = {name.replace("-", "_") for name in nameable_packages()}
    builds: dict[str, list[tuple[int, str, list[Path]]]] = {}
    for message in map(json.loads, sys.stdin):
        for path in message.get("linked_paths", []):
            print(f"-L{path}")
        if message["reason"] != "compiler-artifact" or message["target"]["kind"] == ["custom-build"]:
            continue

        # A library's code and its metadata are separate files, and each library has a folder of its own.
        files = [file for file in map(Path, message["filenames"]) if file.suffix in (".rlib", ".rmeta", ".so")]
        for folder in {file.parent for file in files}:
            print(f"-Ldependency={folder}")

        name, package = message["target"]["name"], message["package_id"]
        version = package.replace("#", "@").rpartition("@")[2]
        if files and (package.startswith("path+") or {name, f"{name} {version}"} & nameable):
            builds.setdefault(name, []).append((len(message["features"]), message["profile"]["opt_level"], files))

    # Macros and build scripts may have a second build of a library, with fewer features or less optimisation.
    for name, candidates in builds.items():
        for file in max(candidates)[2]:
            print(f"--extern={name}={file}")


if __name__ == "__main__":
    main()
