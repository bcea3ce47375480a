"""Finds the long tests, with the group and the time limit that each one declares."""

import json
import os
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

DEFAULT_LIMIT_SECONDS = 25 * 60

# This suite holds the made-up long tests with which the runner itself is tested.
FIXTURES = "long_runner"


@dataclass(frozen=True)
class LongTest:
    """An ignored test whose name, or whose module's name, begins with `long_`."""

    suite: str
    path: str
    binary: Path
    directory: Path
    reason: str

    @property
    def name(self) -> str:
        return f"{self.suite}::{self.path}"

    @property
    def group(self) -> str | None:
        """The group that the reason for ignoring the test names, as in `tests/long further`."""
        named = re.search(r"tests/long (\w+)", self.reason)
        return named[1] if named else None

    @property
    def description(self) -> str | None:
        """The sentences about the whole group, which one of its tests has before `Run: tests/long`."""
        sentences, found, _ = self.reason.partition(" Run: tests/long ")
        return sentences if found else None

    @property
    def limit_seconds(self) -> int:
        """The limit that the reason states, as in `up to 60 minutes`, or else the default."""
        stated = re.search(r"up to (\d+) (minute|second)s?", self.reason)
        if not stated:
            return DEFAULT_LIMIT_SECONDS
        return int(stated[1]) * (60 if stated[2] == "minute" else 1)

    @property
    def needs_release(self) -> bool:
        """Whether the reason says that the test needs a release build, because an unoptimised one would be too slow."""
        return "needs a release build" in self.reason

    def begins_with(self, word: str) -> bool:
        return any(part.startswith(f"long_{word}") for part in self.path.split("::"))


def select(tests: list[LongTest], word: str) -> list[LongTest]:
    """Returns the test or the group of that name, or else the tests whose names begin with `long_` and the word."""
    named = [test for test in tests if word in (test.name, test.group)]
    return named or [test for test in tests if test.begins_with(word)]


def build_and_list() -> list[LongTest]:
    """Builds all test suites and the programs that they start, and returns their long tests."""
    command = ["cargo", "build", "--locked", "--profile=test", "--workspace", "--features=failpoints", "--bins"]
    command += ["--test=*", "--message-format=json-render-diagnostics"]
    messages = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout.splitlines()

    tests = []
    for message in map(json.loads, messages):
        if message.get("executable") and message["target"]["kind"] == ["test"]:
            suite, directory = message["target"]["name"], Path(message["manifest_path"]).parent
            if suite != FIXTURES:
                tests += list_suite(suite, Path(message["executable"]), directory)
    return sorted(tests, key=lambda test: test.name)


def build_release(target: Path) -> Path:
    """Builds the optimised program, which has no fail-points, and returns its path."""
    subprocess.run(["cargo", "build", "--locked", "--release"], check=True)
    return target.resolve() / "release" / "logferry"


def list_suite(suite: str, binary: Path, directory: Path) -> list[LongTest]:
    """Returns the long tests of one test binary."""
    # Only the unstable JSON listing has the reasons. The toolchain is pinned.
    command = [str(binary), "--list", "--ignored", "--format=json", "-Zunstable-options"]
    environment = os.environ | {"RUSTC_BOOTSTRAP": "libtest"}
    events = subprocess.run(command, stdout=subprocess.PIPE, env=environment, check=True).stdout.splitlines()

    listed = [event for event in map(json.loads, events) if event["type"] == "test"]
    tests = [LongTest(suite, event["name"], binary, directory, event["ignore_message"]) for event in listed]
    return [test for test in tests if test.begins_with("")]
