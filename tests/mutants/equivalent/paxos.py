"""Changes in ``paxos/`` that need no test."""

PAXOS = (
    (
        "Only for the type checker: where this is asked, the value is there.",
        (
            ("decide",
             'nonce = seen.nonce if seen is not None else ""',
             'nonce = seen.nonce if seen is not None else "XXXX"'),
        ),
    ),
    (
        "An empty nonce is nobody's, and a value that nobody holds has no timer to go on.",
        (
            ("Acceptor._install",
             'is_same_nonce = register.value is not None and register.value.nonce == msg.value.nonce != ""',
             'is_same_nonce = register.value is not None and register.value.nonce == msg.value.nonce != "XXXX"'),
        ),
    ),
    (
        "The block is even, so both quotients are one number.",
        (
            ("Acceptor._prepare",
             "if msg.ballot.counter > self._ceiling_asked - CEILING_BLOCK // 2:",
             "if msg.ballot.counter > self._ceiling_asked - CEILING_BLOCK / 2:"),
        ),
    ),
    (
        "A ballot has one value (R3): equal ballots name one value.",
        (
            ("Attempt.seen",
             "if value is not None and ballot > best[0]:",
             "if value is not None and ballot >= best[0]:"),
        ),
    ),
    (
        "Before phase 2 nobody has accepted, and a promise that was refused later counts on neither side.",
        (
            ("Attempt.on_nack",
             "yes = self.accepted if self.phase is Phase.ACCEPTING else self.promises - self.nacks",
             "yes = self.accepted if (self.phase is Phase.ACCEPTING) or True else self.promises - self.nacks"),
        ),
    ),
    (
        "The same number is assigned, or it is the default.",
        (
            ("Proposer.observe",
             "if self.counter < ballot.counter <= self.counter + COUNTER_JUMP_MAX:",
             "if self.counter <= ballot.counter <= self.counter + COUNTER_JUMP_MAX:"),
            ("decide",
             "return Decision(Value(term, None, seen.duration_ms, 0, 0), True)",
             "return Decision(Value(term, None, seen.duration_ms, 0), True)"),
            ("decide",
             "return Decision(Value(term, None, seen.duration_ms, 0, 0), True)",
             "return Decision(Value(term, None, seen.duration_ms, 0, ), True)"),
            ("Acceptor.renew",
             "if (expires_ms := expiry(value, now_ms)) > register.expires_ms:",
             "if (expires_ms := expiry(value, now_ms)) >= register.expires_ms:"),
            ("Acceptor._prepare",
             "if msg.ballot.counter > self.counter_max:",
             "if msg.ballot.counter >= self.counter_max:"),
            ("Acceptor._accept",
             "if msg.ballot.counter > self.counter_max:",
             "if msg.ballot.counter >= self.counter_max:"),
            ("check_ballot",
             "seen = highest_seen if highest_seen > first else first",
             "seen = highest_seen if highest_seen >= first else first"),
            ("Table._changed", "if register.value.term > self.term_max:", "if register.value.term >= self.term_max:"),
        ),
    ),
    (
        "Python reads infinity in any case.",
        (
            ("validity_ms", 'return float("inf")', 'return float("INF")'),
        ),
    ),
    (
        "At the instant of the expiry, both branches give 0.",
        (
            ("Register.remaining_ms",
             "return self.expires_ms - now_ms if self.expires_ms > now_ms else 0",
             "return self.expires_ms - now_ms if self.expires_ms >= now_ms else 0"),
        ),
    ),
    (
        "The dictionary is an ordered set: nothing reads its values.",
        (
            ("Acceptor.release", "self.unnoted[msg.key] = None", 'self.unnoted[msg.key] = ""'),
            ("Acceptor.notes", "self.unnoted[key] = None", 'self.unnoted[key] = ""'),
            ("Acceptor.open", "self.unnoted[key] = None", 'self.unnoted[key] = ""'),
            ("Acceptor._install", "self.unnoted[msg.key] = None", 'self.unnoted[msg.key] = ""'),
            ("Copy._put", "self.differing[key] = None", 'self.differing[key] = ""'),
            ("Table.expire", "self.expired[key] = None", 'self.expired[key] = ""'),
            ("Table._changed", "self.guarded[key] = None", 'self.guarded[key] = ""'),
        ),
    ),
    (
        "The only caller passes this argument.",
        (
            ("Acceptor.__init__",
             "self, epoch: int, records: Iterable[Record], ceiling: int, now_ms: int, *, first_change: int = 0",
             "self, epoch: int, records: Iterable[Record], ceiling: int, now_ms: int, *, first_change: int = 1"),
            ("Attempt.go_on",
             'def go_on(cls, key: str, epoch: int, quorum: Quorum, prepared: Prepared, floor: int = 0) -> "Attempt":',
             'def go_on(cls, key: str, epoch: int, quorum: Quorum, prepared: Prepared, floor: int = 1) -> "Attempt":'),
            ("merged",
             "def merged(entries: Sequence[Copied], *, is_compacting: bool = False) -> Copied:",
             "def merged(entries: Sequence[Copied], *, is_compacting: bool = True) -> Copied:"),
        ),
    ),
    (
        "The accepted ballot with the accepted digest does not reach this branch.",
        (
            ("Acceptor.renew",
             "if not is_it or since is None or not since <= mine <= accepted:",
             "if not is_it or since is None or not since <= mine < accepted:"),
        ),
    ),
    (
        "Not equivalent in cost: surplus keys are read, sorted keys are sorted again, or an entry is compared twice.",
        (
            ("Acceptor.sync",
             "keys = list(islice(self.keys_after(msg.after), limit + 1))",
             "keys = list(islice(self.keys_after(msg.after), None))",
             "keys = list(islice(self.keys_after(msg.after), limit + 2))"),
            ("Copy.compare",
             "if number > self._began or key not in self.entries:",
             "if number >= self._began or key not in self.entries:"),
            ("Table.keys_after", "self._is_sorted = True", "self._is_sorted = None", "self._is_sorted = False"),
        ),
    ),
    (
        "Only phase 1 uses the nonce and the name of the member that reported a value, and phase 1 is over.",
        (
            ("Attempt.go_on",
             'attempt = cls(key, prepared.ballot, epoch, quorum, "", None, floor=floor)',
             'attempt = cls(key, prepared.ballot, epoch, quorum, "XXXX", None, floor=floor)'),
            ("Attempt.go_on",
             'attempt.reported[""] = (prepared.accepted, prepared.value)',
             'attempt.reported["XXXX"] = (prepared.accepted, prepared.value)'),
        ),
    ),
    (
        "A member reports a value only to a ballot above it; any other ballot gets a Nack.",
        (
            ("Attempt._show_evidence",
             "is_released or lifts_guard(evidence, live.accepted, live.value.nonce, self.ballot)",
             "is_released or lifts_guard(evidence, live.accepted, live.value.nonce, None)",
             "is_released or lifts_guard(evidence, live.accepted, live.value.nonce, )"),
        ),
    ),
    (
        "The initial value is replaced before anything reads it.",
        (
            ("Copy.__init__", "self.epoch = 0", "self.epoch = None", "self.epoch = 1"),
            ("Copy.__init__", "self.is_compacting = False", "self.is_compacting = True"),
            ("Table.__init__", "self._floor = ZERO", "self._floor = None"),
        ),
    ),
    (
        "Numbers of changes are positive and below 2**63.",
        (
            ("Changes.__init__", 'self._numbers = array("q")', 'self._numbers = array("Q")'),
            ("Changes.restart",
             'self._numbers = array("q", range(self.first + 1, self.last + 1))',
             'self._numbers = array("Q", range(self.first + 1, self.last + 1))'),
        ),
    ),
    (
        "Both sequences always have the same length.",
        (
            ("Changes.restart",
             "self._latest = dict(zip(self._keys, self._numbers, strict=True))",
             "self._latest = dict(zip(self._keys, self._numbers, strict=None))",
             "self._latest = dict(zip(self._keys, self._numbers, ))",
             "self._latest = dict(zip(self._keys, self._numbers, strict=False))"),
        ),
    ),
    (
        "Every key starts with a lowercase letter, which sorts after X.",
        (
            ("Table.keys_after",
             'def keys_after(self, after: str, first: str = "") -> Iterator[str]:',
             'def keys_after(self, after: str, first: str = "XXXX") -> Iterator[str]:'),
        ),
    ),
    (
        "No ballot has the first counter of an epoch: check_ballot refuses it.",
        (
            ("Table.drop",
             "is_untouched = register.promised.counter <= epoch_start and register.pending is None",
             "is_untouched = register.promised.counter < epoch_start and register.pending is None"),
        ),
    ),
)  # fmt: skip
