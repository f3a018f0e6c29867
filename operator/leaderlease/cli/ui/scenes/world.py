"""Five nodes and four clients on one stage, and the two things that happen by themselves: deliveries and timeouts."""

from typing import Final

from leaderlease.cli.ui.scenes.client import SceneClient
from leaderlease.cli.ui.scenes.node import SceneNode
from leaderlease.cli.ui.scenes.stage import CLIENTS, NODES, Answer, Stage
from leaderlease.cli.ui.scenes.story import nodes_text, seconds_text, value_text
from leaderlease.cli.ui.scenes.views import ChosenView

HOP_MS: Final = 10
"""How long a message travels."""
TIMEOUT_MS: Final = 200
"""How long nodes and clients wait when no message is in flight."""
FIRST_NODES: Final = ("3", "4", "5", "1")
"""The node that each client uses until it is told another one."""


class World:
    """The whole state of a scene."""

    def __init__(self, duration_ms: int | None) -> None:
        self.stage = Stage(duration_ms)
        self.nodes = {name: SceneNode(self.stage, name) for name in NODES}
        self.clients = {
            name: SceneClient(self.stage, name, node) for name, node in zip(CLIENTS, FIRST_NODES, strict=True)
        }

    @property
    def is_busy(self) -> bool:
        """Whether a message is in flight, or anybody waits for one."""
        return bool(
            self.stage.flying
            or any(node.jobs for node in self.nodes.values())
            or any(client.request for client in self.clients.values())
        )

    def advance(self) -> None:
        """Deliver the messages in flight. If there are none, let those who wait time out."""
        if self.stage.flying:
            self._deliver()
        else:
            self._time_out()

    def pass_time(self, time_ms: int) -> None:
        """Advance the clock."""
        since_ms = self.stage.now_ms
        self.stage.now_ms += time_ms
        for client in self.clients.values():
            client.pass_time()
        for node in self.nodes.values():
            if node.is_up:
                node.voter.pass_time(since_ms)

    def chosen(self) -> ChosenView | None:
        """Return the latest decision."""
        if not (grants := self.stage.chosen()):
            return None
        grant = grants[-1]
        return ChosenView(
            ballot=self.stage.story.ballot(grant.ballot),
            holder=grant.value.holder.name if grant.value.holder is not None else "",
            term=grant.value.term,
        )

    def _deliver(self) -> None:
        stage = self.stage
        known = stage.chosen()
        self.pass_time(HOP_MS)
        flights = stage.land()
        for flight in flights:
            flight.fate = "arrived"
            if isinstance(flight.message, Answer):
                self.clients[flight.target].receive(flight.message)
            elif flight.target in stage.up:
                self.nodes[flight.target].receive(flight.source, flight.message)
            else:
                flight.fate = "lost"
        if down := [flight.target for flight in flights if flight.fate == "lost"]:
            stage.story.say(f"Nothing reached {nodes_text(down)}, which {'is' if len(set(down)) == 1 else 'are'} down.")
        for node in self.nodes.values():
            node.conclude()
        for grant in stage.chosen():
            if grant not in known:
                stage.story.say(
                    f"A majority has accepted “{value_text(grant.value)}”. It is decided, whatever fails now.", "good"
                )
        if stage.story.is_silent:
            stage.story.say("These answers changed nothing: nobody was waiting for them any more.")

    def _time_out(self) -> None:
        self.stage.note(f"{seconds_text(TIMEOUT_MS)} without an answer")
        self.pass_time(TIMEOUT_MS)
        served = {job.request for node in self.nodes.values() for job in node.jobs}
        for client in self.clients.values():
            if client.request is not None and client.request not in served:
                client.time_out()
        for node in self.nodes.values():
            node.time_out()
