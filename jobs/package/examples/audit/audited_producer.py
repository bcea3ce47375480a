"""A producer that takes part in logferry's audit. Needs confluent-kafka.

Usage: python3 audited_producer.py BROKERS TOPIC [WINDOW_MS] < lines
"""

import json
import secrets
import signal
import socket
import sys
import threading
import time

from confluent_kafka import Producer


class AuditedProducer:
    """Numbers the records of one topic and reports their count for each window. Threads may share it."""

    def __init__(self, records_config, counts_config, topic, host=None, window_ms=600_000):
        self.topic, self.window_ms = topic, window_ms
        self.server = f"{host or socket.gethostname()}/{secrets.token_hex(4)}"
        self._records = Producer(records_config)
        self._counts = Producer({"enable.idempotence": True, **counts_config, "acks": "all"})
        self._lock, self._closed = threading.Lock(), threading.Event()
        self._start = time.time_ns() // 1_000_000 // window_ms * window_ms
        self._first = self._next = 1
        self._bytes = self._undelivered = 0
        self._timer = threading.Thread(target=self._tick, daemon=True)
        self._timer.start()

    def send(self, value, key=None):
        """Returns the record's sequence. Raises BufferError, and counts nothing, if the client's queue is full."""
        key, value = (part.encode() if isinstance(part, str) else part for part in (key, value))
        with self._lock:
            if self._closed.is_set():
                raise RuntimeError("the producer is closed")
            now, sequence = self._advance(), self._next
            headers = {"logferry.server": self.server, "logferry.sequence": str(sequence)}
            self._records.produce(self.topic, value, key, timestamp=now, headers=headers, on_delivery=self._log)
            self._next += 1
            self._bytes += len(key or b"") + len(value or b"")
            return sequence

    def close(self):
        """Flushes the records and sends the last count. Raises RuntimeError if any count was not delivered."""
        with self._lock:
            self._closed.set()
        self._timer.join()
        self._records.flush()
        self._report(self._advance(), closing=True)
        self._counts.flush()
        if self._undelivered:
            raise RuntimeError(f"audit counts not delivered: {self._undelivered}")

    def _tick(self):
        while not self._closed.wait(0.1):
            self._records.poll(0)
            with self._lock:
                self._advance()
                self._counts.poll(0)

    def _advance(self):
        """Reports each window that the clock has left, and returns the time."""
        now = time.time_ns() // 1_000_000
        current = now - now % self.window_ms
        while self._start != current:
            self._report(now)
            self._start = min(self._start + self.window_ms, current)  # The clock may have gone back.
        return now

    def _report(self, now, closing=False):
        count = {
            "version": 1, "topic": self.topic, "server": self.server,
            "window_start_ms": self._start, "window_end_ms": self._start + self.window_ms,
            "count": self._next - self._first, "bytes": self._bytes,
            "first_sequence": self._first, "last_sequence": self._next - 1, "sent_ms": now, "closing": closing,
        }
        self._counts.produce("logferry.audit", json.dumps(count), self.server, on_delivery=self._delivered)
        self._first, self._bytes = self._next, 0
        self._undelivered += 1

    @staticmethod
    def _log(error, message):
        if error is not None:
            print(f"a record for {message.topic()} was not delivered: {error}", file=sys.stderr)

    def _delivered(self, error, _message):
        if error is None:
            self._undelivered -= 1


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4):
        sys.exit("usage: audited_producer.py BROKERS TOPIC [WINDOW_MS]")
    config = {"bootstrap.servers": sys.argv[1]}
    producer = AuditedProducer(config, config, sys.argv[2], window_ms=int(sys.argv[3]) if sys.argv[3:] else 600_000)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # Without the closing count, the audit proves nothing.
    try:
        for line in sys.stdin.buffer:
            while True:
                try:
                    producer.send(line.rstrip(b"\r\n"))
                    break
                except BufferError:
                    time.sleep(0.1)
    finally:
        producer.close()
