"""The voting half of a node: the real ``Acceptor`` on a disk in memory, and the sentences for what it does."""

from typing import Final

from leaderlease.cli.ui.scenes.stage import EPOCH, KEY, Grant, Stage
from leaderlease.cli.ui.scenes.story import holder_text, seconds_text, value_text
from leaderlease.errors import InvariantViolated
from leaderlease.paxos.acceptor import Acceptor, Halt, Persist, Record, Register
from leaderlease.paxos.messages import Accept, Accepted, Guarded, Nack, Prepare, Promise, Release, Renew

NOTE_AFTER_MS: Final = 500
"""How long after a release a node writes it to disk."""


class Voter:
    """One node's acceptor and disk. A write is durable at once."""

    def __init__(self, stage: Stage, name: str) -> None:
        self.stage = stage
        self.name = name
        self._disk: list[Record] = []
        self.boot()

    def boot(self) -> None:
        """Forget everything that is not on the disk."""
        self.acceptor = Acceptor(EPOCH, self._disk, ceiling=0, now_ms=self.stage.now_ms)
        self._note_at_ms: int | None = None

    @property
    def register(self) -> Register:
        """The promise, the accepted value and the timer."""
        return self.acceptor.registers.get(KEY) or Register()

    def vote(self, source: str, message: Prepare | Accept) -> None:
        """Let the acceptor answer a message of phase 1 or 2."""
        now_ms = self.stage.now_ms
        guarded = self.register.value if self.register.is_live(now_ms) else None
        effects = self.acceptor.handle(source, message, now_ms)
        while effects:
            effect = effects.pop(0)
            if isinstance(effect, Halt):
                raise InvariantViolated(effect.reason)
            if isinstance(effect, Persist):
                # The write of the ballot ceiling never ends here. So the acceptor writes every promise, as in the
                # manual, and ballots stay small after a restart.
                if isinstance(effect.record, Record):
                    self._disk = [effect.record]
                    effects += self.acceptor.persisted(effect.record, now_ms)
                continue
            match effect.reply, message:
                case Promise() as promise, Prepare():
                    if guarded is not None and guarded.nonce != message.nonce:
                        self._say(f"lifted the guard for {holder_text(guarded)}, because of the evidence.")
                    self._promise(source, promise)
                case Accepted() as accepted, Accept():
                    self._accept(source, accepted, message)
                case Guarded() as guard, _:
                    self._guard(source, guard)
                case Nack() as nack, _:
                    self._refuse(source, nack)

    def renew(self, source: str, message: Renew) -> None:
        """Let the acceptor answer a renewal."""
        reply = self.acceptor.renew(message, self.stage.now_ms)
        if reply.nacked or reply.unknown:
            why = "another ballot was promised since" if reply.nacked else "that value is not on the disk"
            self.stage.story.say_of(self.name, f"refused the renewal, because {why}.", "warn")
            self.stage.send(self.name, source, reply, label="not renewed", tone="warn")
        else:
            self._say("restarted the timer, and wrote nothing to disk.")
            self.stage.send(self.name, source, reply, label="renewed", tone="good")

    def release(self, message: Release) -> None:
        """Let the acceptor stop its timer."""
        value = self.acceptor.release(message)
        if value is None:
            self._say("had no timer for the released ballot.")
        else:
            self._note_at_ms = self.stage.now_ms + NOTE_AFTER_MS
            self._say(f"stopped the timer for {holder_text(value)}.")

    def pass_time(self, since_ms: int) -> None:
        """Report a timer that has ended after ``since_ms``, and write a release that is due."""
        register, now_ms = self.register, self.stage.now_ms
        if register.value is not None and register.is_live(since_ms) and not register.is_live(now_ms):
            holder = holder_text(register.value)
            self._say(f"stopped guarding {holder}: the timer ended at {seconds_text(register.expires_ms)}.")
        if self._note_at_ms is not None and self._note_at_ms <= now_ms:
            self._note_at_ms = None
            if notes := self.acceptor.notes(1):
                self._disk = notes
                self._say("wrote the release to disk, so a restart will not start the timer again.")

    def _promise(self, source: str, reply: Promise) -> None:
        ballot = self.stage.story.ballot(reply.ballot)
        had = self.stage.story.accepted(reply.accepted, reply.value)
        report = "nothing" if reply.value is None else f"“{had}”"
        self._say(f"promised on disk to refuse every ballot below {ballot}, and had accepted {report} so far.")
        label = f"promise {ballot}" if reply.value is None else f"promise {ballot} (has {had})"
        self.stage.send(self.name, source, reply, label=label, tone="good")

    def _accept(self, source: str, reply: Accepted, message: Accept) -> None:
        ballot = self.stage.story.ballot(reply.ballot)
        self.stage.acceptances.setdefault(Grant(message.ballot, message.value), set()).add(self.name)
        left_ms = self.register.remaining_ms(self.stage.now_ms)
        timer = ""
        if left_ms != 0:
            timer = f", and started a timer {'that never ends' if left_ms is None else f'of {seconds_text(left_ms)}'}"
        self._say(f"accepted “{ballot}: {value_text(message.value)}” on disk{timer}.")
        self.stage.send(self.name, source, reply, label=f"accepted {ballot}", tone="good")

    def _guard(self, source: str, reply: Guarded) -> None:
        story = self.stage.story
        left = "never ends" if reply.remaining_ms is None else f"has {seconds_text(reply.remaining_ms)} left"
        story.say_of(
            self.name,
            f"did not promise {story.ballot(reply.ballot)}, because of the guard: "
            f"the timer for {holder_text(reply.value)} {left}.",
            "warn",
        )
        label = f"no: guards {story.accepted(reply.accepted, reply.value)}"
        self.stage.send(self.name, source, reply, label=label, tone="warn")

    def _refuse(self, source: str, reply: Nack) -> None:
        story = self.stage.story
        promised = story.ballot(reply.promised)
        what = "it once already" if reply.promised == reply.ballot else promised
        story.say_of(self.name, f"refused ballot {story.ballot(reply.ballot)}, having promised {what}.", "warn")
        self.stage.send(self.name, source, reply, label=f"no: promised {promised}", tone="warn")

    def _say(self, predicate: str) -> None:
        self.stage.story.say_of(self.name, predicate)
