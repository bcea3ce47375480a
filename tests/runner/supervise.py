"""Runs one long test within its time limit, and leaves none of its processes behind."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from enum import StrEnum
from pathlib import Path

from catalog import LongTest

# `test_support::Missing` begins its message with these words.
MISSING_SERVICE = "a service is missing: "

# The variable that names the `logferry` under test.
PROGRAM = "LOGFERRY_TEST_BINARY"

# The guards and janitors of `test_support::process` get this long to stop their services and remove their files.
CLEANUP_SECONDS = 30

# Runs the test, and kills its process group when the runner's pipe closes, even if the runner was killed.
ON_A_LEASH = 'exec 3<&0 </dev/null; (read -r _ <&3; kill -KILL 0) & exec "$@" 3<&-'


class Outcome(StrEnum):
    PASSED = "passed"
    FAILED = "failed"
    MISSING = "missing"
    TIMED_OUT = "timed out"


def run_test(test: LongTest, log: Path, shows_output: bool, program: Path | None) -> Outcome:
    """Runs the test in a session of its own, in which it also starts its services. `program` replaces its `logferry`."""
    # A test that is killed cannot remove its temporary files. Some tests create them as another user.
    temporary = tempfile.mkdtemp(prefix="long")
    os.chmod(temporary, 0o1777)

    with log.open("wb") as output:
        process = subprocess.Popen(
            ["sh", "-c", ON_A_LEASH, "sh", str(test.binary), "--ignored", "--nocapture", "--exact", test.path],
            cwd=test.directory,
            env=os.environ | {"TMPDIR": temporary} | ({PROGRAM: str(program)} if program else {}),
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )

    # Each step of the cleanup runs even if a second Ctrl-C ends the one before.
    with contextlib.ExitStack() as cleanup:
        if "LOGFERRY_TEST_KEEP" not in os.environ:
            cleanup.callback(shutil.rmtree, temporary, ignore_errors=True)
        cleanup.callback(stop_session, process)
        has_ended = wait(process, test.limit_seconds, log if shows_output else None)
    return judge(process.returncode, log.read_text(errors="replace")) if has_ended else Outcome.TIMED_OUT


def judge(exit_code: int, output: str) -> Outcome:
    # A binary also exits with 0 if it has run no test.
    if exit_code == 0 and re.search(r"^test result: ok\. 1 passed;", output, re.MULTILINE):
        return Outcome.PASSED
    return Outcome.MISSING if MISSING_SERVICE in output else Outcome.FAILED


def wait(process: subprocess.Popen[bytes], seconds: int, shown_log: Path | None) -> bool:
    """Returns whether the process has ended in time. Meanwhile it prints what is added to `shown_log`."""
    deadline = time.monotonic() + seconds
    with open(shown_log or os.devnull, "rb") as shown:
        while process.returncode is None and time.monotonic() < deadline:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(0.2)
            sys.stdout.buffer.write(shown.read())
            sys.stdout.buffer.flush()
    return process.returncode is not None


def stop_session(leader: subprocess.Popen[bytes]) -> None:
    """Kills the test and its direct helpers, lets the guards clean up, and kills whatever is left."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(leader.pid, signal.SIGKILL)
    leader.wait()

    deadline = time.monotonic() + CLEANUP_SECONDS
    try:
        while members_of(leader.pid) and time.monotonic() < deadline:
            time.sleep(0.1)
    finally:
        for pid in members_of(leader.pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


def members_of(session: int) -> list[int]:
    """Returns the processes of a session, without its zombies."""
    members = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            state, _parent, _group, its_session = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[:4]
            if int(its_session) == session and state != b"Z":
                members.append(int(pid))
    return members
