"""What the page's server calls. Both functions are pure: a request names the scene and all inputs of its reader.

The work of a request is bounded by ``INPUTS_MAX``. One input delivers the messages in flight at most once, and each of
the four clients has one open request at most.
"""

import re
from collections.abc import Mapping
from typing import Final

from leaderlease.base.parsing.values import refuse
from leaderlease.cli.ui.scenes.inputs import Act, Crash, Drop, Input, Restart, Wait
from leaderlease.cli.ui.scenes.playback import Playback
from leaderlease.cli.ui.scenes.scripts import SCENES
from leaderlease.cli.ui.scenes.stage import CLIENTS, NODES
from leaderlease.cli.ui.scenes.views import Frame, SceneView
from leaderlease.errors import ConfigError

INPUTS_MAX: Final = 200
"""Maximum number of inputs in one request. The longest scene has about 40 steps."""
WAIT_MS: Final = 1_000
"""How much time the input "wait" lets pass."""
NEXT: Final = "next"

_INPUTS: Final[Mapping[str, Input]] = {
    "wait": Wait(WAIT_MS),
    **{f"crash-{node}": Crash((node,)) for node in NODES},
    **{f"restart-{node}": Restart((node,)) for node in NODES},
    **{f"ask-{client}-{node}": Act(client, "ask", node) for client in CLIENTS for node in NODES},
    **{f"renew-{client}-{node}": Act(client, "renew", node) for client in CLIENTS for node in NODES},
    **{f"release-{client}-{node}": Act(client, "release", node) for client in CLIENTS for node in NODES},
}
_DROP: Final = re.compile(r"drop-([0-9]{1,6})")
_ALLOWED: Final = (
    "next, wait, crash-NODE, restart-NODE, drop-NUMBER, ask-CLIENT-NODE, renew-CLIENT-NODE or release-CLIENT-NODE, "
    f"with a NODE from {NODES[0]} to {NODES[-1]} and a CLIENT of {', '.join(CLIENTS)}"
)


def catalog() -> list[SceneView]:
    """Return the scenes, in the order of the manual."""
    return [
        SceneView(name=one.name, section=one.section, title=one.title, setting=one.setting, suggestion=one.suggestion)
        for one in SCENES
    ]


def play(query: Mapping[str, str]) -> Frame:
    """Play a scene from its beginning, and return its state after the last input.

    Args:
        query: ``scene`` is a name from the catalog. ``inputs`` is optional, and has dots between its inputs, as in
            ``next.next.crash-3.ask-Bob-4``. An input that cannot happen at its step only gets a sentence that says so.

    Raises:
        ConfigError: A parameter, the scene or an input is unknown, or there are more than ``INPUTS_MAX`` inputs.
    """
    for parameter in query:
        if parameter not in ("scene", "inputs"):
            refuse("parameter", parameter, "scene or inputs")
    name = query.get("scene", "")
    scene = next((scene for scene in SCENES if scene.name == name), None)
    if scene is None:
        refuse("scene", name, f"one of {', '.join(scene.name for scene in SCENES)}")
    inputs = _parse(query.get("inputs", ""))
    playback = Playback(scene)
    for given in inputs:
        if given is None:
            playback.next()
        else:
            playback.interfere(given)
    return playback.frame(INPUTS_MAX - len(inputs))


def _parse(text: str) -> list[Input | None]:
    """Return the reader's inputs, with None for each step of the scene."""
    if (count := text.count(".") + 1) > INPUTS_MAX:
        raise ConfigError(f"inputs: got {count} inputs: must be at most {INPUTS_MAX}")
    return [None if word == NEXT else _parse_one(word) for word in text.split(".")] if text else []


def _parse_one(word: str) -> Input:
    if drop := _DROP.fullmatch(word):
        return Drop(int(drop[1]))
    if word not in _INPUTS:
        refuse("inputs", word, _ALLOWED)
    return _INPUTS[word]
