"""An elector on the Python client's ``leaderelection``, which has no way to release a Lease."""

import argparse
import json
import os
import signal
import socket
import sys
import time

from kubernetes import config
from kubernetes.leaderelection.electionconfig import Config
from kubernetes.leaderelection.leaderelection import LeaderElection
from kubernetes.leaderelection.resourcelock.leaselock import LeaseLock


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--lease", required=True, metavar="NAMESPACE/NAME")
    parser.add_argument("--identity", default=socket.gethostname())
    for flag, seconds in (("--lease-duration", 15), ("--renew-deadline", 10), ("--retry-period", 2)):
        parser.add_argument(flag, type=int, default=seconds, metavar="SECONDS")
    flags = parser.parse_args()

    def log(event: str) -> None:
        line = {"event": event, "identity": flags.identity, "ns": time.monotonic_ns(), "detail": ""}
        os.write(sys.stdout.fileno(), json.dumps(line).encode() + b"\n")

    if "KUBECONFIG" in os.environ:
        config.load_kube_config()
    else:
        config.load_incluster_config()
    namespace, name = flags.lease.split("/")
    settings = Config(
        LeaseLock(name, namespace, flags.identity),
        lease_duration=flags.lease_duration,
        renew_deadline=flags.renew_deadline,
        retry_period=flags.retry_period,
        onstarted_leading=lambda: log("started"),
        onstopped_leading=lambda: sys.exit("leader election lost"),
    )
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    log("campaigning")
    try:
        LeaderElection(settings).run()
    finally:
        log("stopped")  # the library raises connection errors without calling onstopped_leading


if __name__ == "__main__":
    main()
