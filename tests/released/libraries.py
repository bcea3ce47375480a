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
    builds: dict[str, list[tuple[int, str, Path]]] = {}
    for message in map(json.loads, sys.stdin):
        for path in message.get("linked_paths", []):
            print(f"-L{path}")
        if message["reason"] != "compiler-artifact" or message["target"]["kind"] == ["custom-build"]:
            continue
        name, package = message["target"]["name"], message["package_id"]
        version = package.replace("#", "@").rpartition("@")[2]
        if package.startswith("path+") or {name, f"{name} {version}"} & nameable:
            for file in map(Path, message["filenames"]):
                if file.suffix in (".rlib", ".so"):
                    builds.setdefault(name, []).append(
                        (len(message["features"]), message["profile"]["opt_level"], file)
                    )
    # Macros and build scripts may have a second build of a library, with fewer features or less optimisation.
    chosen = {name: max(candidates)[2] for name, candidates in builds.items()}
    for name, file in chosen.items():
        print(f"--extern={name}={file}")
    for folder in {file.parent for file in chosen.values()}:
        print(f"-Ldependency={folder}")


if __name__ == "__main__":
    main()
