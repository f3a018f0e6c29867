"""A client of a scene: it has one open request at most, and believes for as long as ``validity_ms`` allows."""

import hashlib
import math
from typing import Literal

from leaderlease.cli.ui.scenes.stage import NODES, Answer, Grant, Request, Stage
from leaderlease.cli.ui.scenes.story import seconds_text
from leaderlease.cli.ui.scenes.views import ClientView
from leaderlease.paxos.lease import NONCE_HEX, Holder, validity_ms


class SceneClient:
    """Alice, Bob, Charlie or Dave.

    Attributes:
        held: The grant that the client believes in, until ``until_ms``.
        request: The request that has no answer yet.
    """

    def __init__(self, stage: Stage, name: str, node: str) -> None:
        self.stage = stage
        self.name = name
        self.node = node
        self.held: Grant | None = None
        self.until_ms = 0.0
        self.request: Request | None = None
        self._unreleased: Grant | None = None
        self._terms_ended = 0
        self._status = ""

    @property
    def holder(self) -> Holder:
        """The client's identity. It changes when a term has ended, because a nonce never gets a second term."""
        seed = f"{self.name} {self._terms_ended}".encode()
        return Holder(self.name, "", hashlib.blake2b(seed, digest_size=NONCE_HEX // 2).hexdigest())

    @property
    def actions(self) -> list[str]:
        """What the client can do now."""
        if self.request is not None:
            return []
        if self.held is not None:
            return ["renew", "release"]
        return ["ask"] if self._unreleased is None else ["ask", "release"]

    def connect(self, node: str) -> None:
        """Use this node from now on, or the next one that is running."""
        place = NODES.index(node)
        self.node = next((other for other in NODES[place:] + NODES[:place] if other in self.stage.up), node)
        if self.node != node:
            self.stage.story.say(f"Node {node} is down, so {self.name} turned to node {self.node}.")

    def ask(self) -> None:
        """Ask for the lease."""
        self.stage.story.say(f"{self.name} asked node {self.node} for the {self.stage.thing}.")
        self._send("acquire", None)

    def renew(self) -> None:
        """Ask for more time."""
        self.stage.story.say(f"{self.name} asked node {self.node} to renew the {self.stage.thing}.")
        self._send("renew", self.held)

    def release(self) -> None:
        """Stop believing, and only then release. Without a belief, repeat the release that was not confirmed."""
        if self.held is None:
            self.stage.story.say(f"{self.name} repeated the release at node {self.node}.")
        else:
            self.stage.story.say(f"{self.name} stopped believing, and only then sent the release to node {self.node}.")
            self._unreleased = self.held
            self._end_term()
        self._send("release", self._unreleased)

    def receive(self, answer: Answer) -> None:
        """Handle the answer to the open request."""
        story = self.stage.story
        self.request = None
        self._status = f"{answer.kind}: {answer.detail}" if answer.detail else answer.kind
        if answer.grant is not None:
            self._believe(answer.request, answer.grant)
        elif answer.kind == "released":
            self._unreleased = None
            is_timed = answer.request.grant is not None and not answer.request.grant.value.is_permanent
            missed = " It did not wait for the others: a node that missed it guards until its timer ends."
            story.say(f"{self.name}’s node confirmed the release.{missed if is_timed else ''}")
        else:
            story.say(f"{self.name} got the answer “{self._status}”.", "warn")

    def time_out(self) -> None:
        """Stop waiting for an answer."""
        self.request = None
        self._status = "unknown: no answer"
        self.stage.story.say(f"{self.name} got no answer. That means “unknown”, not “no”: ask again.", "warn")

    def pass_time(self) -> None:
        """End the belief if its validity is over."""
        if self.held is not None and self.stage.now_ms >= self.until_ms:
            self.stage.story.say(
                f"{self.name} stopped believing at {seconds_text(self.until_ms)}, for lack of a renewal.", "warn"
            )
            self._status = f"term {self.held.value.term} expired"
            self._end_term()

    def view(self) -> ClientView:
        """Return the client's card."""
        return ClientView(
            name=self.name,
            node=self.node,
            term=self.held.value.term if self.held is not None else 0,
            until_ms=int(self.until_ms) if self.held is not None and math.isfinite(self.until_ms) else None,
            status=f"waits for node {self.node}" if self.request is not None else self._status,
            actions=self.actions,
        )

    def _send(self, kind: Literal["acquire", "renew", "release"], grant: Grant | None) -> None:
        holder = self.holder if grant is None else grant.value.holder
        assert holder is not None
        self.request = Request(kind=kind, holder=holder, sent_ms=self.stage.now_ms, grant=grant)
        self.stage.send(self.name, self.node, self.request, label=kind)

    def _believe(self, request: Request, grant: Grant) -> None:
        valid_ms = validity_ms(grant.value.duration_ms)
        until_ms = request.sent_ms + valid_ms
        if request.holder != self.holder or until_ms <= self.stage.now_ms:
            self._status = "the answer came too late"
            self.stage.story.say(f"{self.name} ignored the answer, because its time had already run out.", "warn")
            return
        self.held, self.until_ms = grant, until_ms
        self._unreleased = None
        until = "until it is released"
        if math.isfinite(until_ms):
            until = (
                f"until {seconds_text(until_ms)}. That is {seconds_text(valid_ms)} after the request left, "
                "a little before any timer ends"
            )
        self.stage.story.say(f"{self.name} holds the {self.stage.thing} with term {grant.value.term}, {until}.", "good")

    def _end_term(self) -> None:
        self.held = None
        self._terms_ended += 1
