"""Runs programs as `python -c` does, each in a fork of this process, which has imported the slow libraries already.

A request is one line of JSON with the program, its arguments, and the files for its two outputs. The response is a
line with its exit code.
"""

import json
import os
import sys
import types
from typing import Any

import duckdb  # noqa: F401
import pyarrow.parquet  # noqa: F401


def serve() -> dict[str, Any]:
    """Returns only in a child, with its request."""
    for line in sys.stdin:
        request: dict[str, Any] = json.loads(line)
        child = os.fork()
        if child == 0:
            return request
        print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
    sys.exit()


def run(request: dict[str, Any]) -> None:
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(os.open(request["stdout"], os.O_WRONLY), 1)
    os.dup2(os.open(request["stderr"], os.O_WRONLY), 2)

    sys.argv = ["-c", *request["arguments"]]
    program = sys.modules["__main__"] = types.ModuleType("__main__")
    exec(request["program"], vars(program))  # noqa: S102


run(serve())
