"""Runs long tests one after another, each with its own services and time limit. Without arguments, lists the groups."""

import argparse
import fcntl
import hashlib
import json
import os
import re
import signal
import subprocess
import sys
import textwrap
import time
from pathlib import Path
from typing import NoReturn, TypedDict

from catalog import LongTest, build_and_list, build_release, list_suite, select
from supervise import MISSING_SERVICE, PROGRAM, Outcome, run_test

USAGE_ERROR = 64
INTERRUPTED = 130


class Result(TypedDict):
    outcome: str
    seconds: float


class Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.exit(USAGE_ERROR, f"error: {message}\n")


def parse_arguments() -> tuple[Parser, argparse.Namespace]:
    parser = Parser(prog="tests/long", description=__doc__)
    parser.add_argument("group", nargs="?", help="a group, or a test's name as the table of results shows it")
    parser.add_argument(
        "--all",
        action="store_true",
        help="run all tests, or all of the group, with their output in log files; resume an interrupted run",
    )
    parser.add_argument("--restart", action="store_true", help="forget an interrupted run")
    parser.add_argument(
        "--part", metavar="K/N", help="run only the Kth of N parts, to share the tests between machines"
    )
    parser.add_argument("--seeds", metavar="A..B", help="use these seeds (B exclusive)")
    parser.add_argument("--binary", type=Path, help="take the tests from this test binary, and build nothing")
    arguments = parser.parse_args()

    if arguments.group is None and not arguments.all and (arguments.part or arguments.seeds or arguments.restart):
        parser.error("these options need tests to run; name a group, or add --all")
    if arguments.binary and not (arguments.binary.is_file() and os.access(arguments.binary, os.X_OK)):
        parser.error(f"--binary takes a test binary, and '{arguments.binary}' is not an executable file")
    if arguments.seeds is not None:
        ends = re.fullmatch(r"(\d+)\.\.(\d+)", arguments.seeds)
        if not ends or int(ends[1]) >= int(ends[2]):
            parser.error(f"--seeds takes a range without its end, such as 7..8 for seed 7, not '{arguments.seeds}'")
    if arguments.part is not None:
        numbers = re.fullmatch(r"(\d+)/(\d+)", arguments.part)
        if not numbers or not 1 <= int(numbers[1]) <= int(numbers[2]):
            parser.error(f"--part takes a part and the number of parts, such as 2/8, not '{arguments.part}'")
    return parser, arguments


def list_groups(tests: list[LongTest]) -> str:
    groups = sorted({test.group for test in tests if test.group})
    return textwrap.fill(" ".join(groups), initial_indent="  ", subsequent_indent="  ", width=100)


def describe_groups(tests: list[LongTest]) -> str:
    paragraphs = []
    for group in sorted({test.group for test in tests if test.group}):
        members = [test for test in tests if test.group == group]

        # The tests that one macro writes share their description.
        descriptions = dict.fromkeys(test.description for test in members if test.description)
        text = " ".join(descriptions) or "It has no description."
        count = "1 test" if len(members) == 1 else f"{len(members)} tests"
        paragraphs.append(f"{group} ({count})\n" + textwrap.indent(textwrap.fill(text, width=96), "    "))
    return "\n".join(paragraphs)


def log_of(test: LongTest, folder: Path) -> Path:
    return folder / f"{test.name.replace('::', '.')}.log"


def state_of_code() -> str:
    """Identifies the commit and the changes to it, so that no run is resumed with the results of other code."""
    commands = (["git", "rev-parse", "HEAD"], ["git", "diff", "HEAD"])
    printed = (subprocess.run(command, capture_output=True, check=False).stdout for command in commands)
    return hashlib.sha256(b"".join(printed)).hexdigest()


def earlier_results(progress: Path | None, code: str) -> dict[str, Result]:
    if not progress or not progress.exists():
        return {}
    try:
        stored = json.loads(progress.read_text())
    except ValueError:
        print(f"beginning again, because {progress} is damaged")
        return {}
    if stored.get("code") != code:
        print("beginning again, because the code has changed since the last run was interrupted")
        return {}

    results: dict[str, Result] = stored["results"]
    print(f"resuming an interrupted run; tests that have ended: {len(results)} (--restart repeats them)")
    return results


def run_all(tests: list[LongTest], folder: Path, progress: Path | None) -> dict[str, Result]:
    """Runs the tests that the file `progress` does not have yet. Without that file, it shows their output."""
    code = state_of_code()
    results = earlier_results(progress, code)

    for number, test in enumerate(tests, 1):
        if test.name in results:
            continue
        print(f"[{number}/{len(tests)}] {test.name}", flush=True)
        program = build_release(folder.parent) if test.needs_release and PROGRAM not in os.environ else None
        begin = time.monotonic()
        outcome = run_test(test, log_of(test, folder), shows_output=progress is None, program=program)
        results[test.name] = {"outcome": outcome, "seconds": time.monotonic() - begin}

        if progress:
            pending = progress.with_suffix(".new")
            pending.write_text(json.dumps({"code": code, "results": results}))
            pending.replace(progress)
        print(f"    {outcome} after {results[test.name]['seconds']:.0f} s", flush=True)

    if progress:
        progress.unlink(missing_ok=True)
    return results


def explain(test: LongTest, outcome: str, log: Path) -> str:
    """Says why a test has not passed, and where to look."""
    if outcome == Outcome.TIMED_OUT:
        return f"{test.name} was stopped at its limit of {test.limit_seconds} s; see {log}"
    if outcome == Outcome.MISSING and log.exists():
        cause = log.read_text(errors="replace").partition(MISSING_SERVICE)[2].partition("\n")[0]
        return f"{test.name} lacks a service: {cause}"
    return f"{test.name} has not passed; see {log}"


def report(tests: list[LongTest], results: dict[str, Result], folder: Path) -> bool:
    """Prints the table of results, and returns whether all tests have passed."""
    print(f"\n{'result':<10}{'seconds':>8}  test")
    for test in tests:
        print(f"{results[test.name]['outcome']:<10}{results[test.name]['seconds']:>8.0f}  {test.name}")
    print()

    outcomes = [results[test.name]["outcome"] for test in tests]
    for test, outcome in zip(tests, outcomes, strict=True):
        if outcome != Outcome.PASSED:
            print(explain(test, outcome, log_of(test, folder)))

    minutes = sum(results[test.name]["seconds"] for test in tests) / 60
    print(", ".join(f"{outcomes.count(kind)} {kind}" for kind in Outcome), f"in {minutes:.0f} min")
    return all(outcome == Outcome.PASSED for outcome in outcomes)


def main() -> int:
    parser, arguments = parse_arguments()
    if arguments.binary:
        known = list_suite(arguments.binary.name.partition("-")[0], arguments.binary.resolve(), Path.cwd())
    else:
        known = build_and_list()
    if arguments.group is None and not arguments.all:
        print(f"{parser.format_usage()}\nThe groups of the {len(known)} long tests are:\n\n{describe_groups(known)}")
        return 0

    tests = select(known, arguments.group or "")
    if not tests:
        parser.error(f"there is no group '{arguments.group}'; the groups are:\n{list_groups(known)}")
    if arguments.part:
        part, parts = map(int, arguments.part.split("/"))
        if part > len(tests):
            parser.error(f"part {part} would be empty; use at most {len(tests)} parts")
        tests = tests[part - 1 :: parts]
    if arguments.seeds:
        os.environ["LOGFERRY_TEST_SEEDS"] = arguments.seeds

    folder = Path(os.environ.get("CARGO_TARGET_DIR", "target")) / "long"
    folder.mkdir(parents=True, exist_ok=True)

    # Two runs would write the same logs. The lock lasts until this process ends.
    try:
        fcntl.flock(os.open(folder, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        parser.error(f"another tests/long is using {folder}; wait for it, or interrupt it")

    # Each selection has its own progress, so that one test can be tried while a whole run is interrupted.
    selection = filter(None, ["progress", arguments.group, arguments.part, arguments.seeds])
    progress = folder / (re.sub(r"\W", "_", "_".join(selection)) + ".json")
    if arguments.restart:
        progress.unlink(missing_ok=True)

    try:
        results = run_all(tests, folder, progress if arguments.all else None)
    except KeyboardInterrupt:
        print("\ninterrupted" + ("; the same command resumes this run" if arguments.all else ""), file=sys.stderr)
        return INTERRUPTED
    return 0 if report(tests, results, folder) else 1


if __name__ == "__main__":
    # The test has a session of its own, so only this process can stop it.
    for ending in (signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        signal.signal(signal.SIGHUP, signal.default_int_handler)

    try:
        sys.exit(main())
    except subprocess.CalledProcessError as error:
        sys.exit(f"error: cannot build or list the tests: {error.cmd[0]} exited with {error.returncode}")
    except (KeyboardInterrupt, BrokenPipeError):
        os._exit(INTERRUPTED)  # An ordinary exit would flush the output again.
