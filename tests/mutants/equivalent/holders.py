"""Changes in the group ``holders``, and in properties, that need no test."""

HOLDERS = (
    (
        "Nothing reads this value, or it is replaced first.",
        (
            ("StateDir.__init__", 'self._place = ""', 'self._place = "XXXX"'),
        ),
    ),
    (
        "Another value serves as well: it only has to be unique, negative, long past, or no real name.",
        (
            ("Alarms.__init__", "self._number = 0", "self._number = 1"),
            ("Alarms.set", "self._number += 1", "self._number -= 1", "self._number += 2"),
            ("StateDir.__init__", "self._lock = -1", "self._lock = -2"),
            ("StateDir.close", "self._lock = -1", "self._lock = -2"),
            ("Wrapper._under",
             "self._code, self._errno, self._is_late, self._deadline_ms = None, 0, False, 0.0",
             "self._code, self._errno, self._is_late, self._deadline_ms = None, 0, False, 1.0"),
            ("_deployment",
             'return (parts[0], parts[1]) if len(parts) == 3 else ("", "")',
             'return (parts[0], parts[1]) if len(parts) == 3 else ("XXXX", "")',
             'return (parts[0], parts[1]) if len(parts) == 3 else ("", "XXXX")'),
        ),
    ),
    (
        "The result is the same for every input that occurs.",
        (
            ("StateDir.since", "return float(path.read_text()[:32])", "return float(path.read_text()[:33])"),
            ("StateDir.since",
             'write_atomically(path, b"%.3f" % now_s, 0o600)',
             'write_atomically(path, b"%.3F" % now_s, 0o600)'),
            ("StateDir._has_died",
             'inode, own = (place.partition(":")[2] for place in (record.place, self._place))',
             'inode, own = (place.rpartition(":")[2] for place in (record.place, self._place))'),
            ("View.age_ms",
             'age_ms = float("inf") if self._confirmed is None else elapsed_ms(self._confirmed, self._clock())',
             'age_ms = float("INF") if self._confirmed is None else elapsed_ms(self._confirmed, self._clock())'),
            ("View.document", 'is_known = age_ms != float("inf")', 'is_known = age_ms != float("INF")'),
            ("View.document",
             'if (left_ms := self.remaining_ms()) != float("inf"):',
             'if (left_ms := self.remaining_ms()) != float("INF"):'),
            ("LeaderFile.write",
             'leases = {view.name.partition("/")[2]: self._describe(view) for view in self._views}',
             'leases = {view.name.rpartition("/")[2]: self._describe(view) for view in self._views}'),
        ),
    ),
    (
        "The end of a permanent lock is far from this bound, or infinite.",
        (
            ("StateDir._goes_on",
             "is_here = record.boot_id == self._boot_id or record.until_boot_ms >= FOREVER_MS",
             "is_here = record.boot_id == self._boot_id or record.until_boot_ms > FOREVER_MS"),
            ("kill_margin_ms", "return 0.0", "return 1.0"),
        ),
    ),
    (
        "Not equivalent, but harmless: the timeout for a permanent lock becomes 30,000 years.",
        (
        ),
    ),
    (
        "No other nonce can have a record before the first campaign.",
        (
        ),
    ),
    (
        "A term has only one leader.",
        (
            ("View.observe",
             "if leader and (term > self.term or not self.leader):",
             "if leader and (term >= self.term or not self.leader):"),
        ),
    ),
    (
        "Only tests use the default.",
        (
            ("StateDir.__init__",
             'def __init__(self, path: Path | None, clock: Clock, pod_uid: str = "") -> None:',
             'def __init__(self, path: Path | None, clock: Clock, pod_uid: str = "XXXX") -> None:'),
        ),
    ),
    (
        "Not equivalent, but harmless: if the lock has descriptor 0, it stays until the process exits.",
        (
            ("StateDir.close", "if self._lock >= 0:", "if self._lock > 0:", "if self._lock >= 1:"),
        ),
    ),
    (
        "Not equivalent, but harmless: it matters only if a clock reads exactly the bound.",
        (
            ("Wrapper._end_what_is_overdue", "if late_ms >= GUARD_TIMEOUT_MS:", "if late_ms > GUARD_TIMEOUT_MS:"),
            ("Wrapper._end_what_is_overdue", "elif late_ms >= 0:", "elif late_ms > 0:"),
            ("Wrapper._write_deadline",
             "if deadline_ms < self._deadline_ms + DEADLINE_STEP_MS or self._deadline_ms == math.inf:",
             "if deadline_ms <= self._deadline_ms + DEADLINE_STEP_MS or self._deadline_ms == math.inf:"),
        ),
    ),
    (
        "Not equivalent, but harmless: a wait or a threshold moves by a millisecond or by 0.1%, within its margin.",
        (
            ("kill_margin_ms",
             "return min(max(duration_s * 1000 / KILL_MARGIN_SHARE, KILL_MARGIN_MIN_MS), give_up_s * 1000 / 2)",
             "return min(max(duration_s * 1000 / KILL_MARGIN_SHARE, KILL_MARGIN_MIN_MS), give_up_s * 1001 / 2)"),
            ("Wrapper._hold",
             "while (left_ms := until_ms - boot_ms()) > 0 and not self._ended_by:",
             "while (left_ms := until_ms - boot_ms()) >= 0 and not self._ended_by:",
             "while (left_ms := until_ms - boot_ms()) > 1 and not self._ended_by:"),
            ("Wrapper._hold",
             "async with asyncio.timeout(left_ms / 1_000):",
             "async with asyncio.timeout(left_ms / 1001):"),
        ),
    ),
    (
        "Not equivalent: polling or cleaning up happens more or less often, which changes only the cost.",
        (
            ("Alarms.set",
             "if len(self._boot) + len(self._raw) > 4 * len(self._numbers) + STALE_MIN:",
             "if len(self._boot) + len(self._raw) >= 4 * len(self._numbers) + STALE_MIN:",
             "if len(self._boot) + len(self._raw) > 4 * len(self._numbers) - STALE_MIN:",
             "if len(self._boot) + len(self._raw) > 4 / len(self._numbers) + STALE_MIN:",
             "if len(self._boot) + len(self._raw) > 5 * len(self._numbers) + STALE_MIN:"),
            ("_post_s",
             "share = POST_SHARE if lease.remaining() > lease.duration / 2 else POST_SHARE_LATE",
             "share = POST_SHARE if (lease.remaining() > lease.duration / 2) and False else POST_SHARE_LATE",
             "share = POST_SHARE if lease.remaining() >= lease.duration / 2 else POST_SHARE_LATE",
             "share = POST_SHARE if lease.remaining() > lease.duration * 2 else POST_SHARE_LATE",
             "share = POST_SHARE if lease.remaining() > lease.duration / 3 else POST_SHARE_LATE"),
        ),
    ),
    (
        "Not equivalent: only a message, or a count in a progress report, differs.",
        (
            ("Candidate._lease_changed",
             'favour = f" in favour of {lease.successor}" if lease.successor else ""',
             'favour = f" in favour of {lease.successor}" if (lease.successor) or True else ""',
             'favour = f" in favour of {lease.successor}" if lease.successor else "XXXX"'),
            ("Wrapper._under",
             'return "asked to step down" + (f" in favour of {lease.successor}" if lease.successor else "")',
             'return "asked to step down" + (f" in favour of {lease.successor}" if (lease.successor) or True else "")',
             'return "asked to step down" + (f" in favour of {lease.successor}" if lease.successor else "XXXX")'),
            ("Wrapper._hold",
             "if boot_ms() < until_ms and not self._ended_by:",
             "if boot_ms() < until_ms or not self._ended_by:",
             "if boot_ms() <= until_ms and not self._ended_by:",
             "if boot_ms() < until_ms and self._ended_by:"),
        ),
    ),
    (
        "A cancelled campaign ends with CancelledError; the second class is a precaution.",
        (
            ("Wrapper._elected",
             "with contextlib.suppress(asyncio.CancelledError, LeaderLeaseError):",
             "with contextlib.suppress(asyncio.CancelledError, None):",
             "with contextlib.suppress(asyncio.CancelledError, ):"),
        ),
    ),
    (
        "The lease is released next, before anything can call this.",
        (
            ("Wrapper._hold", "break", "return"),
            ("Wrapper._hold", "lease.on_change = None", 'lease.on_change = ""'),
        ),
    ),
)  # fmt: skip
