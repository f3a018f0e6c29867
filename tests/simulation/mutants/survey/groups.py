"""The code that the survey mutates, and the tests that it runs."""

import ast
from collections import defaultdict

from simulation.mutants.survey.changes import SOURCE, functions_of


def _each(prefix: str, names: str) -> list[str]:
    return [prefix + name for name in names.split()]


GROUPS = {
    "paxos": ["paxos/"],
    # The code between the clients and paxos/ that decides who holds a lease.
    "sessions": [
        "node/engine/lease/",
        *_each("node/engine/core/", "client_session reads release_writer"),
        *_each("node/engine/grants/", "expiry leases releases renewals transfers"),
        *_each("node/engine/requests/sessions.", "_on_keepalive _record_activity _on_cancel _on_release _on_revoke"),
        *_each("node/engine/requests/admission.", "_admit _add_candidate admit_again _no_room _refusal_reason"),
        "node/engine/requests/queries._verify",
        *_each("client/core/", "campaign clock keepalive resumes tenures"),
        *_each("client/core/session.", "open close tick due_ms campaign abandon release owns_nonce give_up"),
        *_each("client/core/session.", "receive _on_hello _on_granted _on_refused _on_kept_alive _on_kept"),
        *_each("client/core/session.", "_confirmed_nonces _extend _carry_out _send_acquire _leave _begin count"),
        *_each("client/core/exchange.", "_release_at_node _release_once ask drop _send _replied"),
    ],
    # The other decisions of a node.
    "node": [
        "node/engine/members/",
        *_each("node/engine/core/", "chosen driver"),
        *_each("node/engine/grants/", "declarations preferences readiness views"),
        "wire/spec",
    ],
    # The code that tells an application that it leads, and when its work must end.
    "holders": [
        *_each("client/", "lease core/alarms"),
        *_each("sidecar/", "lease/ candidate driver file releases view"),
        "pod/state_dir",
        *_each("run/", "deadlines status_file"),
        *_each("run/wrapper.", "kill_margin_ms _post_s _run_terms _wait_for_lease _run_command _start"),
        *_each("run/wrapper.", "_report_renewal _send_deadline _write_deadline _end_what_is_overdue _signal_times"),
        *_each("run/wrapper.", "_grace_ms _keep_lease _release _exit_code _on_signal _read_watchdog"),
    ],
}
"""Each entry is ``folder/``, ``file`` or ``file.function``, below ``leaderlease``."""
TESTS_OF = {
    "paxos": ["rules", "paxos", "node/engine"],
    "node": ["rules", "node", "client/test_declarations.py", "client/transport/test_members_behind.py"],
    "wire": ["wire/test_spec.py", "node/engine"],
    "client": ["rules/test_r6.py", "client"],
    "sidecar": ["sidecar", "pod"],
    "pod": ["pod", "sidecar"],
    "run": ["run"],
}
"""The tests for each package, below ``tests/unit``. They start no process that changed code could mislead."""
LEFT_OUT = ["rules/test_one_process.py", "paxos/test_machine.py"]
"""Tests that are slow or random."""
SIGNAL_CALLS = ("os.kill", "raise_signal", "pthread_kill", "send_signal", "subprocess")
"""A function with one of these is never changed, because it could then hit any process."""


def selected(names: list[str]) -> dict[str, set[str]]:
    """Expand the names of groups, folders, files and functions into the functions to mutate, keyed by module.

    Raises:
        LookupError: A name matches no code that may be mutated.
    """
    places: dict[str, set[str]] = defaultdict(set)
    for part in (part for name in names for part in GROUPS.get(name, [name])):
        path, _, function = part.partition(".")
        for module in _modules(path if "/" in path else f"paxos/{path}"):
            found = {place for place in functions_of(module) if function in ("", place.rpartition(".")[2])}
            if function and not found:
                raise LookupError(f"{module}: no function is called {function}")
            places[module] |= {place for place in found if not _sends_signals(module, place)}
    return places


def _sends_signals(module: str, place: str) -> bool:
    code = ast.unparse(functions_of(module)[place])
    return any(call in code for call in SIGNAL_CALLS)


def _modules(path: str) -> list[str]:
    is_tested = path.partition("/")[0] in TESTS_OF
    files = sorted(SOURCE.glob(f"{path}[a-z]*.py" if path.endswith("/") else f"{path}.py")) if is_tested else []
    if not files:
        raise LookupError(f"{path}: must be a file or folder/ in {', '.join(TESTS_OF)}, or one of {', '.join(GROUPS)}")
    return [str(file.relative_to(SOURCE).with_suffix("")) for file in files]
