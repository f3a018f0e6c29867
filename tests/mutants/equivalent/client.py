"""Changes in ``client/`` that need no test."""

CLIENT = (
    (
        "The initial value is replaced before anything reads it.",
        (
            ("KeepAlives.__init__", "self._sent: Instant | None = None", 'self._sent: Instant | None = ""'),
            ("Campaign.__init__", "self.owner: Any = None", 'self.owner: Any = ""'),
        ),
    ),
    (
        "Nothing reads this value.",
        (
            ("Campaign.granted",
             "self.belief = Belief(grant.seq, now, _validity_ms(grant.duration_ms, self.rho_ppm))",
             "self.belief = Belief(None, now, _validity_ms(grant.duration_ms, self.rho_ppm))"),
            ("KeepAlives.drop", "self._dropped[nonce] = None", 'self._dropped[nonce] = ""'),
            ("SessionCore.abandon",
             "self._cancelled[campaign.holder.nonce] = None",
             'self._cancelled[campaign.holder.nonce] = ""'),
            ("SessionCore.receive",
             "self._replied(number, error_of(wire.Failed(number, message.code, message.text)), now)",
             "self._replied(number, error_of(wire.Failed(None, message.code, message.text)), now)"),
        ),
    ),
    (
        "The function that gets the time does not use it in this case.",
        (
            ("SessionCore.receive",
             "self._replied(number, error_of(wire.Failed(number, message.code, message.text)), now)",
             "self._replied(number, error_of(wire.Failed(number, message.code, message.text)), None)"),
            ("SessionCore.receive",
             'self.close(f"{REFUSES}: {message.text}", now)',
             'self.close(f"{REFUSES}: {message.text}", None)'),
            ("SessionCore.receive",
             'self.close(NO_HELLO, now)',
             'self.close(NO_HELLO, None)'),
            ("SessionCore._sent_away",
             "self.close(self.complaint(now), now)", "self.close(self.complaint(now), None)"),
            ("SessionCore.receive",
             "self._replied(message.request, message, now)",
             "self._replied(message.request, message, None)"),
            ("SessionCore.tick",
             'self.close(f"no hello within {self.hello_timeout_ms} ms", now)',
             'self.close(f"no hello within {self.hello_timeout_ms} ms", None)'),
            ("SessionCore.tick", "self.close(text, now)", "self.close(text, None)"),
            ("SessionCore.release",
             "self._carry_out(campaign, [do for do in steps if do is not Do.RELEASE], now)",
             "self._carry_out(campaign, [do for do in steps if do is not Do.RELEASE], None)"),
            ("SessionCore._vouched_for",
             'self.close("the node renewed a lease that this client does not hold", now)',
             'self.close("the node renewed a lease that this client does not hold", None)'),
            ("SessionCore._greeted", "self.close(text, now)", "self.close(text, None)"),
        ),
    ),
    (
        "The session replaces this request number with its own.",
        (
            ("SessionCore.release",
             "message = wire.ReleaseRequest(0, campaign.name, campaign.holder.nonce, successor)",
             "message = wire.ReleaseRequest(None, campaign.name, campaign.holder.nonce, successor)",
             "message = wire.ReleaseRequest(1, campaign.name, campaign.holder.nonce, successor)"),
            ("Exchange._release_at_node",
             "self.ask(wire.ReleaseRequest(0, name, nonce), is_repeatable=True).is_awaited = False",
             "self.ask(wire.ReleaseRequest(None, name, nonce), is_repeatable=True).is_awaited = False",
             "self.ask(wire.ReleaseRequest(1, name, nonce), is_repeatable=True).is_awaited = False"),
        ),
    ),
    (
        "None has the effect of 0 here: it is only tested for truth, or names no caller.",
        (
            ("Campaign.__init__",
             "self.renew_deadline_ms = self.retry_period_ms = 0",
             "self.renew_deadline_ms = self.retry_period_ms = None"),
        ),
    ),
    (
        "The key is always there.",
        (
            ("Tenures.forget", "self._ordinals.pop(nonce, None)", "self._ordinals.pop(nonce, )"),
            ("SessionCore._leave", "self._asks.pop(campaign.request, None)", "self._asks.pop(campaign.request, )"),
            ("Exchange.ask", "self._requests.pop(earlier.id, None)", "self._requests.pop(earlier.id, )"),
        ),
    ),
    (
        "The other condition or branch gives the same result.",
        (
            ("elapsed_ms",
             "return boot_ms if boot_ms > raw_ms else raw_ms",
             "return boot_ms if boot_ms >= raw_ms else raw_ms"),
            ("Campaign.believe",
             "if self.belief is None or seq > self.belief.seq:",
             "if self.belief is None or seq >= self.belief.seq:"),
            ("SessionCore.tick",
             "if self._opened is not None and elapsed_ms(self._opened, now) >= self.hello_timeout_ms:",
             "if self._opened is not None or elapsed_ms(self._opened, now) >= self.hello_timeout_ms:"),
        ),
    ),
    (
        "Messages are numbered from 1 and answered once, and a request for the list is answered with the list.",
        (
            ("SessionCore._begin", "self._counted = self._listing = 0", "self._counted = self._listing = 1"),
            ("SessionCore._vouched_for",
             "if message.seq < self._counted or not message.ordinal:",
             "if message.seq <= self._counted or not message.ordinal:"),
            ("SessionCore._vouched_for", "if message.seq >= self._listing:", "if message.seq > self._listing:"),
        ),
    ),
    (
        "The pause has reached its limit long before.",
        (
            ("pause_ms",
             "return float(min(RETRY_FIRST_MS << min(failures, 10), most_ms)) if failures else 0.0",
             "return float(min(RETRY_FIRST_MS << min(failures, 11), most_ms)) if failures else 0.0"),
        ),
    ),
    (
        "Python reads infinity in any case.",
        (
            ("Campaign.due_ms", 'due = float("inf")', 'due = float("INF")'),
        ),
    ),
    (
        "Only a shortcut differs: the longer way gives the same result.",
        (
            ("Paces.__init__", "self._quickest: Pace | None = IDLE", "self._quickest: Pace | None = None"),
            ("Paces.set", "self._quickest = _quicker(self._quickest, pace)", "self._quickest = None"),
        ),
    ),
    (
        "Not equivalent: a delay or a bound moves by a few milliseconds or by one entry.",
        (
            ("Readings.note",
             "if self._instants and elapsed_ms(self._instants[-1], now) < READING_STEP_MS:",
             "if self._instants and elapsed_ms(self._instants[-1], now) <= READING_STEP_MS:"),
            ("Readings.note", "if len(self._seqs) >= READINGS_MAX:", "if len(self._seqs) > READINGS_MAX:"),
        ),
    ),
)  # fmt: skip
