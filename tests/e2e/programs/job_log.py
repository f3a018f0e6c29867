"""What the programs with scheduled jobs share. ``harness/job_pods.py`` is the other side."""

import json
import logging
import os
import time
from pathlib import Path

STEP_S = 0.1
JOURNAL = Path(os.environ["JOURNAL"])
UID = os.environ["POD_UID"]

logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s %(message)s")


def log(event: str, **fields: object) -> None:
    with (JOURNAL / f"{UID}.jsonl").open("a") as file:
        file.write(json.dumps({"event": event, "uid": UID, "at_s": time.time(), **fields}) + "\n")


def wait_if_held(**fields: object) -> None:
    hold = JOURNAL / "hold"
    if hold.exists():
        log("held", **fields)
    while hold.exists():
        time.sleep(STEP_S)
