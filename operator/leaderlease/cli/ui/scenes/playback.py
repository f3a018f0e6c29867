"""Plays a scene, one step for each input of the reader."""

from collections import deque
from typing import Literal

from leaderlease.cli.ui.scenes.inputs import Act, Advance, Input
from leaderlease.cli.ui.scenes.scripts import Cue, Scene, Until
from leaderlease.cli.ui.scenes.views import Frame, StepView
from leaderlease.cli.ui.scenes.world import World


class Playback:
    """A scene and the world that it has led to so far."""

    def __init__(self, scene: Scene) -> None:
        self.scene = scene
        self.world = World(scene.duration_ms)
        self._steps: list[StepView] = []
        self._cues: deque[Cue] = deque(scene.earlier)
        while self._upcoming() is not None:
            self._play_next("earlier")
        self._cues = deque(scene.cues)

    def next(self) -> None:
        """Take the scene's next step."""
        self._play_next("scene")

    def interfere(self, given: Input) -> None:
        """Take a step of the reader's own."""
        self._play(given, "reader")

    def frame(self, inputs_left: int) -> Frame:
        """Return what the page shows."""
        world, upcoming = self.world, self._upcoming()
        return Frame(
            scene=self.scene.name,
            now_ms=world.stage.now_ms,
            duration_ms=self.scene.duration_ms,
            nodes=[node.view() for node in world.nodes.values()],
            clients=[client.view() for client in world.clients.values()],
            chosen=world.chosen(),
            rows=world.stage.rows(),
            steps=list(self._steps),
            upcoming=upcoming.title(world) if upcoming is not None else "",
            inputs_left=inputs_left,
        )

    def _upcoming(self) -> Input | None:
        """Return the next step without taking it, so that looking at a scene never changes it."""
        for cue in self._cues:
            if isinstance(cue, Until):
                if not self._is_reached(cue):
                    return Advance()
            elif isinstance(cue, Act) and self.world.clients[cue.client].request is not None:
                # The reader has made this client ask. It acts again when it has its answer.
                return Advance()
            else:
                return cue
        return Advance() if self.world.is_busy else None

    def _is_reached(self, until: Until) -> bool:
        return not self.world.is_busy or any(type(flight.message) is until.kind for flight in self.world.stage.flying)

    def _play_next(self, cause: Literal["earlier", "scene"]) -> None:
        upcoming, cues = self._upcoming(), self._cues
        while cues and isinstance(cues[0], Until) and self._is_reached(cues[0]):
            cues.popleft()
        if cues and cues[0] is upcoming:
            cues.popleft()
        self._play(upcoming or Advance(), cause)

    def _play(self, given: Input, cause: Literal["earlier", "scene", "reader"]) -> None:
        stage = self.world.stage
        if not (obstacle := given.obstacle(self.world)):
            given.apply(self.world)
        elif isinstance(given, Advance):
            stage.story.say(f"Nothing happened: {obstacle}.")
        else:
            stage.story.say(f"The step “{given.title(self.world)}” was skipped: {obstacle}.")
        self._steps.append(StepView(stage.now_ms, cause, stage.story.end_step()))
