"""The bank example keeps its total on PostgreSQL while the holders of its locks are paused and killed."""

import os
import random
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import psycopg
import pytest

from leaderlease import blocking
from support.durations import SHORT_LEASE
from support.manual import ROOT
from support.processes import Quorum
from support.program import Program
from support.waiting import until

BANK = ROOT / "examples" / "python" / "bank.py"
PAUSING = f"""
import runpy, signal, sys

def pause(frame, event, _):
    if event == "call" and frame.f_code.co_name == function and frame.f_back.f_globals["__name__"] == "__main__":
        sys.setprofile(None)
        signal.raise_signal(signal.SIGSTOP)

import leaderlease.blocking, psycopg
function = sys.argv.pop(1)
sys.setprofile(pause)
runpy.run_path({str(BANK)!r}, run_name="__main__")
"""
"""Runs the unchanged example, and pauses it when it calls the function that the first argument names."""
TELLER = """
import random, signal, sys
import bank
from leaderlease import blocking

def write(*arguments, write=bank.write):
    if pauses:
        signal.raise_signal(pauses.pop())
    write(*arguments)

bank.write, pauses, chance = write, [], random.Random(sys.argv[1])
signal.signal(signal.SIGUSR1, lambda *_: pauses.append(signal.SIGSTOP))
with blocking.connect() as client, bank.connect() as database:
    while True:
        try:
            bank.transfer(client, database, *chance.sample(sys.argv[2:], 2), chance.randint(1, 20))
            print("done")
        except bank.Refused as error:
            print(error)
"""
"""Makes random transfers. After SIGUSR1, it pauses between its next read and write."""
STALE = "has a later holder than"
OPENING = {"alice": 100, "bob": 100, "carol": 100, "dave": 100}
Start = Callable[..., Program]


@pytest.fixture
def start(postgres: list[str], tmp_path: Path) -> Iterator[Start]:
    """Create the accounts as the example says, and return a function that starts Python with some arguments."""
    statements = re.findall(r'psql -c "(.*)"', BANK.read_text())
    statements.append("INSERT INTO accounts VALUES ('carol', 100), ('dave', 100)")
    subprocess.run([*postgres, "-c", ";".join(statements)], check=True)
    programs: list[Program] = []
    with Quorum(tmp_path / "quorum") as quorum:
        with blocking.connect(quorum.endpoints) as client:
            client.declare("bank/accounts", duration=SHORT_LEASE, keys=True)
        variables = {"LEADERLEASE_ENDPOINTS": ",".join(quorum.endpoints), "PYTHONPATH": str(BANK.parent)}

        def start_one(*arguments: str) -> Program:
            programs.append(program := Program("bank", tmp_path / f"{len(programs)}.out"))
            program.launch([sys.executable, "-u", *arguments], os.environ | variables)
            return program

        yield start_one
        for program in programs:
            program.kill()


def column(name: str) -> dict[str, int]:
    with psycopg.connect() as database:
        return dict(database.execute(f"SELECT id, {name} FROM accounts").fetchall())


def paused(program: Program) -> Program:
    """Wait until the program has paused itself."""

    def is_paused() -> bool:
        assert program.is_running, program.output
        return "(stopped)" in Path(f"/proc/{program.process.pid}/status").read_text()

    until("the holder is paused", is_paused)
    return program


def finish(program: Program) -> int:
    program.signal(signal.SIGCONT)
    return program.exit_code()


def test_total_is_kept_when_one_holder_is_paused_and_another_is_killed(start: Start) -> None:
    """The stale write arrives when the next holder has only read, and only its second account has a later term."""
    stale = paused(start("-c", PAUSING, "write", "alice", "bob", "10"))
    paused(start("-c", PAUSING, "write", "carol", "dave", "20")).kill()
    successor = paused(start("-c", PAUSING, "write", "carol", "bob", "30"))
    assert finish(stale) == 1
    assert f"bob {STALE}" in stale.output
    assert column("balance") == OPENING
    assert finish(successor) == 0, successor.output
    assert column("balance") == OPENING | {"bob": 130, "carol": 70}


@pytest.mark.slow
@pytest.mark.parametrize("function", ["read", "write", pytest.param("__exit__", id="commit")])
def test_paused_holder_neither_blocks_nor_overwrites_the_next_transfer(start: Start, function: str) -> None:
    stale = paused(start("-c", PAUSING, function, "alice", "bob", "10"))
    assert start(str(BANK), "bob", "carol", "30").exit_code() == 0
    assert finish(stale) == 1
    assert column("balance") == OPENING | {"bob": 70, "carol": 130}


def wait_for_later_holders() -> None:
    before = column("term")
    # The next term may belong to a holder that has not read yet.
    until("each account has a later holder", lambda: all(n > before[name] + 1 for name, n in column("term").items()))


@pytest.mark.slow
def test_total_is_kept_by_random_transfers_with_pauses_and_kills(start: Start) -> None:
    chance = random.Random(0)
    tellers = [start("-c", TELLER, str(chance.random()), *OPENING) for _ in range(4)]

    def pause(teller: Program) -> None:
        teller.signal(signal.SIGUSR1)
        refusals = paused(teller).output.count(STALE)
        wait_for_later_holders()
        teller.signal(signal.SIGCONT)
        until("the stale write is refused", lambda: teller.output.count(STALE) > refusals)

    def kill(teller: Program) -> None:
        teller.kill()
        tellers[tellers.index(teller)] = start("-c", TELLER, str(chance.random()), *OPENING)
        wait_for_later_holders()

    for fault in chance.sample([pause, kill] * 4, 8):
        until("all tellers work", lambda: all("done" in teller.output for teller in tellers))
        fault(chance.choice(tellers))
        balances = column("balance").values()
        assert sum(balances) == sum(OPENING.values())
        assert min(balances) >= 0
