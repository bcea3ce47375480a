"""Shared by the Python smoke tests: defines the test data and prints one line per check.

Arguments: BROKERS NAME. The topic NAME exists with 8 partitions (one per codec, then records, timestamps,
idempotent), NAME-group with 4, NAME-txn with 3, NAME-in and NAME-out with 1, NAME-new-a and NAME-new-b with 2.
The test creates NAME-made and NAME-gone itself.
The variable SMOKE_NODES holds the number of brokers and of replicas, 1 by default.
"""

import os
import sys
import time

BROKERS, NAME = sys.argv[1], sys.argv[2]
NODES = int(os.environ.get("SMOKE_NODES", "1"))
GROUP_TOPIC, MADE_TOPIC, GONE_TOPIC = NAME + "-group", NAME + "-made", NAME + "-gone"
GROUP = NAME + "-members"
TXN_TOPIC, INPUT, OUTPUT = NAME + "-txn", NAME + "-in", NAME + "-out"
WRITER, COPIER = NAME + "-writer", NAME + "-copier"
# The values in each partition of TXN_TOPIC after the check "transactions", by isolation level.
VISIBLE = {"read_committed": [b"first", b"last"], "read_uncommitted": [b"first", b"aborted", b"fenced", b"last"]}
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
RECORDS, TIMESTAMPS, IDEMPOTENT = 5, 6, 7
COUNT = 50
# Record counts before and during the group's second generation.
FIRST, SECOND = 40, 4
BASE_MS = 1_700_000_000_000


class NotAvailable(Exception):
    """The client lacks this feature."""


def key(n):
    return f"key-{n}".encode()


def value(n):
    return f"value-{n} ".encode() * 20


def headers(n):
    return [("n", str(n).encode()), ("codec", b"any")]


def same(found, expected, what):
    assert found == expected, f"{what}: {found!r} instead of {expected!r}"


def check_nodes(ids, controller):
    same(len(ids), NODES, "nodes")
    assert controller in ids, f"the controller {controller} is not among {ids}"


def check_visible(found, isolation):
    """Compares `(partition, value)` of the records of TXN_TOPIC with VISIBLE."""
    for partition in range(3):
        same([value_ for at, value_ in found if at == partition], VISIBLE[isolation], f"{isolation} {partition}")


def until(condition, what, seconds=15):
    """Calls `condition` until it returns a truthy value."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        result = condition()
        if result:
            return result
        time.sleep(0.01)
    raise TimeoutError(f"{what} did not come within {seconds} s")


class Report:
    def __init__(self, client):
        self.client = client

    def ok(self, capability, detail=""):
        self.line("ok", capability, detail)

    def failed(self, capability, error):
        status = "n/a" if isinstance(error, NotAvailable) else "ERR"
        text = str(error) if status == "n/a" else f"{type(error).__name__}: {error}"
        self.line(status, capability, text)

    def line(self, status, capability, text):
        text = " ".join(str(text or "").split())[:400]
        # One write, because two threads report.
        os.write(1, f"{status} {self.client} {capability} {text}\n".encode())

    def check(self, capability, run, *arguments):
        try:
            detail = run(*arguments)
        except Exception as error:  # whatever a client raises is the finding
            self.failed(capability, error)
        else:
            self.ok(capability, detail)

    async def check_async(self, capability, run, *arguments):
        try:
            detail = await run(*arguments)
        except Exception as error:
            self.failed(capability, error)
        else:
            self.ok(capability, detail)
