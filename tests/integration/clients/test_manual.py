"""The code of docs/libraries.md and of the README runs as printed, beside the page's own sidecar."""

import os
import re
import shlex
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

import leaderlease
from integration.clients.languages import build
from leaderlease.client.queries import raise_record
from leaderlease.wire.session.job_records import NO_STEP
from support.durations import LONG_LEASE
from support.manual import ROOT, block
from support.processes import Quorum
from support.program import Program, free_ports
from support.waiting import PATIENCE_S, until

PAGE = "libraries.md"
FENCES = {"go": "go", "node": "js", "java": "java"}
EXAMPLES = {"go": "go/app.go", "node": "javascript/app.mjs", "java": "java/App.java"}
FRAMES = {
    "go": """package main
import ("context"; "fmt"; "os/signal"; "sync"; "syscall"; "time"; "leaderlease.dev/leaderlease")
func upload(_ context.Context, term int64) error { fmt.Println("upload", term); return nil }
func consume(ctx context.Context, shard int, _ int64) error { fmt.Println("consume", shard); <-ctx.Done(); return nil }
func report(_ context.Context, tick time.Time) error { fmt.Println("report", tick.Unix()); return nil }
func lead(ctx context.Context, term int64) error { fmt.Println("lead", term); <-ctx.Done(); return nil }
func main() {
    ctx, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
    var calls sync.WaitGroup
    SNIPPET
    calls.Wait()
}""",
    "node": """import { once } from "node:events";
const shutdown = new AbortController();
process.once("SIGTERM", () => shutdown.abort());
const upload = async (term) => console.log(`upload ${term}`);
const consume = (shard, term, signal) => (console.log(`consume ${shard}`), once(signal, "abort"));
const report = async (tick) => console.log(`report ${tick / 1000}`);
SNIPPET""",
    "java": """import dev.leaderlease.*;
void upload(long term) throws IOException { IO.println("upload " + term); }
void consume(int shard, long term) throws Exception { IO.println("consume " + shard); Thread.sleep(Long.MAX_VALUE); }
void report(Instant tick) { IO.println("report " + tick.getEpochSecond()); }
void main() throws Exception {
    var client = new LeaderLease();
    Runtime.getRuntime().addShutdownHook(new Thread(client::close));
    SNIPPET
}""",
}


@pytest.fixture
def variables(tmp_path: Path) -> Iterator[dict[str, str]]:
    """Run the page's commands, with long leases and another port, and yield the variables for a program."""
    *declarations, sidecar = block(PAGE, "sh", "declare").splitlines()
    (port,) = free_ports(1)
    with Quorum(tmp_path / "quorum", 1) as quorum, ExitStack() as stack:
        found = os.environ | {
            "LEADERLEASE_ENDPOINTS": ",".join(quorum.endpoints),
            "LEADERLEASE_LISTEN": f"127.0.0.1:{port}",
            "LEADERLEASE_URL": f"http://127.0.0.1:{port}",
        }
        for line in (*declarations, sidecar):
            command = Program("leaderlease", tmp_path / "commands.log")
            stack.callback(command.kill)
            command.launch([sys.executable, "-m", *shlex.split(line), "--duration", LONG_LEASE], found)
            assert line is sidecar or command.exit_code() == 0, command.tail()
        yield found


def start(stack: ExitStack, language: str, source: str, folder: Path, variables: dict[str, str]) -> Program:
    program = Program(language, folder / "program.log")
    (folder / "program").mkdir()
    program.launch(build(language, source, folder / "program"), variables)
    stack.callback(lambda: print(program.tail(30)))
    stack.callback(program.kill)
    return program


def test_first_program_is_the_example(language: str) -> None:
    _, example = (ROOT / "examples" / EXAMPLES[language]).read_text().split("\n", 1)
    assert block(PAGE, FENCES[language], "working in term") == example


async def test_other_uses_run_and_release_at_sigterm(language: str, variables: dict[str, str], tmp_path: Path) -> None:
    snippet = block(PAGE, FENCES[language], "jobs/exports")
    if language == "go":  # Each call blocks.
        calls = re.split(r"(?m)^err :?= ", block(ROOT / "README.md", "go") + snippet)[1:]
        snippet = "".join(
            f"calls.Go(func() {{ if err := {call.strip()}; err != nil {{ panic(err) }} }})\n" for call in calls
        )
    endpoints = variables["LEADERLEASE_ENDPOINTS"]
    async with leaderlease.connect(endpoints) as client:  # The job has missed its latest tick.
        await raise_record(client, "shop/jobs/report", start_s=1, step=NO_STEP, timeout_s=PATIENCE_S)
        with ExitStack() as stack:
            program = start(stack, language, FRAMES[language].replace("SNIPPET", snippet), tmp_path, variables)
            for word, count in {"upload": 2, "consume": 16, "report": 1, "lead": int(language == "go")}.items():
                until(word, lambda word=word, count=count: len(re.findall(rf"(?m)^{word} ", program.output)) == count)
            assert program.stop() == (143 if language == "java" else 0)
        assert not [one for one in await client.list("shop/queues/") if one.holder and "seat" not in one.name]
