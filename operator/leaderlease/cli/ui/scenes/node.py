"""A node of a scene: it hands each message to its acceptor or to a job, and forgets its jobs in a crash."""

from typing import Literal

from leaderlease.cli.ui.scenes.jobs import Proposal, Renewal, send_answer
from leaderlease.cli.ui.scenes.stage import EPOCH, KEY, NODES, Answer, Grant, Request, Stage, Vote
from leaderlease.cli.ui.scenes.story import holder_text, value_text
from leaderlease.cli.ui.scenes.views import NodeView
from leaderlease.cli.ui.scenes.voter import Voter
from leaderlease.paxos.lease import Value, digest
from leaderlease.paxos.messages import Accept, Nack, Prepare, Release, Renew
from leaderlease.paxos.proposer import Phase, Proposer


class SceneNode:
    """One of the five nodes."""

    def __init__(self, stage: Stage, name: str) -> None:
        self.stage = stage
        self.name = name
        self.voter = Voter(stage, name)
        self.proposer = Proposer(name, incarnation=1)
        self.jobs: list[Proposal | Renewal] = []
        self._ahead: Proposal | None = None

    @property
    def is_up(self) -> bool:
        """Whether the node is running."""
        return self.name in self.stage.up

    def crash(self) -> None:
        """Stop, and lose everything but the disk."""
        self.stage.up.discard(self.name)
        self.jobs = []
        self._ahead = None

    def restart(self) -> None:
        """Start from the disk."""
        self.crash()
        self.stage.up.add(self.name)
        self.voter.boot()
        self.proposer = Proposer(self.name, self.proposer.incarnation + 1)
        register, story = self.voter.register, self.stage.story
        self.proposer.observe(register.promised)
        if not story.ballot(register.promised):
            story.say_of(self.name, "restarted, and found no promise and no value on disk.")
            return
        found = (
            f"promised {story.ballot(register.promised)}, accepted {story.accepted(register.accepted, register.value)}"
        )
        timer = " The timer starts again from the beginning." if register.is_live(self.stage.now_ms) else ""
        story.say_of(self.name, f"restarted, and found on disk: “{found}”.{timer}")

    def guarded_value(self) -> Value | None:
        """Return the value for which this node's timer runs, if any."""
        register = self.voter.register
        return register.value if register.is_live(self.stage.now_ms) else None

    def stand_by(self) -> None:
        """Do phase 1 while the lease is held. Only the holder's identity passes the guards."""
        held = self.guarded_value()
        assert held is not None
        self.stage.story.say_of(
            self.name, f"stood by for the next holder. It asks in {holder_text(held)}’s name, which guards let pass."
        )
        self._ahead = Proposal(self.stage, self.proposer, held.nonce, None)
        self.jobs.append(self._ahead)

    def receive(self, source: str, message: Request | Prepare | Accept | Renew | Release | Vote) -> None:
        """Handle one message."""
        match message:
            case Request():
                self._serve(message)
            case Prepare() | Accept():
                self.proposer.observe(message.ballot)
                self.voter.vote(source, message)
            case Renew():
                self.voter.renew(source, message)
            case Release():
                self.voter.release(message)
            case _:
                if isinstance(message, Nack):
                    self.proposer.observe(message.promised)
                for job in self.jobs:
                    job.take(source, message)

    def conclude(self) -> None:
        """Let the jobs act on the messages of this step."""
        for job in self.jobs:
            job.conclude()
        self._sweep()

    def time_out(self) -> None:
        """Tell the jobs that no more answers will come."""
        for job in self.jobs:
            job.time_out()
        self._sweep()

    def view(self) -> NodeView:
        """Return the node's card."""
        register, story = self.voter.register, self.stage.story
        left_ms = register.remaining_ms(self.stage.now_ms)
        timer: Literal["none", "running", "endless", "ended", "released"]
        if not self.is_up or register.value is None or register.value.holder is None:
            timer, left_ms = "none", 0
        elif left_ms is None:
            timer = "endless"
        elif left_ms:
            timer = "running"
        else:
            timer = "released" if register.is_released else "ended"
        working = self.jobs[-1] if self.jobs else self._prepared()
        return NodeView(
            name=self.name,
            is_up=self.is_up,
            promised=story.ballot(register.promised),
            accepted=story.ballot(register.accepted),
            value=value_text(register.value) if register.value is not None else "",
            timer=timer,
            timer_ms=left_ms or 0,
            work=working.work if working is not None else "",
        )

    def _serve(self, request: Request) -> None:
        grant = request.grant
        if grant is not None and request.kind == "renew":
            self.jobs.append(Renewal(self.stage, self.name, request, grant))
        elif grant is not None and not grant.value.is_permanent:
            self._release(request, grant)
        elif grant is None and (ahead := self._prepared()) is not None and self._may_use(ahead):
            self._ahead = None
            ahead.adopt(request)
            self.jobs.append(ahead)
        else:
            self._propose(request)

    def _propose(self, request: Request) -> None:
        self.jobs.append(Proposal(self.stage, self.proposer, request.holder.nonce, request))

    def _release(self, request: Request, grant: Grant) -> None:
        self.stage.story.say_of(self.name, "told every node to stop its timer. That needs no ballot.")
        release = Release(epoch=EPOCH, key=KEY, ballot=grant.ballot, digest=digest(grant.value))
        for target in NODES:
            self.stage.send(self.name, target, release, label=f"release {self.stage.story.ballot(grant.ballot)}")
        send_answer(self.stage, self.name, Answer(request, "released"))

    def _prepared(self) -> Proposal | None:
        ahead = self._ahead
        return ahead if ahead is not None and not ahead.is_open and ahead.attempt.phase is Phase.PREPARED else None

    def _may_use(self, ahead: Proposal) -> bool:
        """Promises that were given in the holder's name did not wait for its timers, so they need its release."""
        register = self.voter.register
        ballot, value = ahead.attempt.seen()
        is_released = register.is_released and register.accepted == ballot
        return is_released and value is not None and value.nonce == ahead.nonce

    def _sweep(self) -> None:
        refused = [job.request for job in self.jobs if isinstance(job, Renewal) and job.needs_ballot]
        self.jobs = [job for job in self.jobs if job.is_open]
        for request in refused:
            self._propose(request)
