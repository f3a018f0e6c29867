"""``python -m peers.measure PROFILE SYSTEM SCALE HOME`` measures one system, and prints each outcome as a line of JSON.

It is a process of its own, so that a profile can delay it together with its servers and clients.
"""

import contextlib
import resource
import signal
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from peers.profiles import PROBE, PROFILES, probe
from peers.report import Outcome
from peers.systems import SYSTEMS, System, issue
from peers.work import SCENARIOS, Amounts, Figures, Trial, amounts, warm_up

STEP_MAX_S: Final = 60
"""The time for one scenario, or for the start of the servers, at scale 1."""


class Overdue(Exception):
    """A step took too long. It is not an OSError, which those who wait for a server would ignore."""


def attempt(step: Callable[[], Figures], limit_s: int) -> Figures | str:
    """Return the figures of a step, or the reason why it failed."""

    def give_up(*_: object) -> None:
        raise Overdue(f"no result after {limit_s} s")

    signal.signal(signal.SIGALRM, give_up)
    signal.alarm(limit_s)
    try:
        return step()
    except Exception as error:
        return str(error) or repr(error)
    finally:
        signal.alarm(0)


def _run(system: System, work: Amounts, scenario: Callable[[Trial], Figures]) -> Figures:
    with Trial(system, work) as trial:
        return scenario(trial)


def _start(system: System, work: Amounts) -> Figures:
    system.start()
    return _run(system, work, warm_up)


def _measure(name: str, scenarios: Sequence[str], scale: int, parent: Path) -> Iterator[tuple[str, Figures | str, str]]:
    """Yield each scenario with its result and the servers' version. After a failure, the next one gets new servers."""
    work = amounts(scale)
    limit_s = STEP_MAX_S * max(1, scale)
    left = list(scenarios)
    while left:
        has_tls = SCENARIOS[left[0]].has_tls
        together = [scenario for scenario in left if SCENARIOS[scenario].has_tls == has_tls]
        with contextlib.ExitStack() as stack:
            home = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=parent)))
            system = SYSTEMS[name](home, stack, issue(home / "tls") if has_tls else None)
            started = attempt(partial(_start, system, work), limit_s)
            for scenario in together:
                left.remove(scenario)
                if isinstance(started, str):
                    yield scenario, f"the servers did not start and warm up: {started}", ""
                    continue
                result = attempt(partial(_run, system, work, SCENARIOS[scenario].measure), limit_s)
                yield scenario, result, system.version
                if isinstance(result, str):
                    break


def main() -> None:
    profile, name, scale, home = sys.argv[1:]
    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))

    def tell(scenario: str, result: Figures | str, version: str = "") -> None:
        outcome = Outcome(profile=profile, system=name, scenario=scenario, result=result, version=version)
        print(msgspec.json.encode(outcome).decode(), flush=True)

    tell(PROBE, probe(Path(home)))
    for measured in _measure(name, PROFILES[profile].scenarios(name), int(scale), Path(home)):
        tell(*measured)


if __name__ == "__main__":
    main()
