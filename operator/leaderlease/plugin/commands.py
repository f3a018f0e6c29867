"""The commands of ``kubectl leaderlease``."""

import click

from leaderlease import cli


@click.group()
def root() -> None:
    """Show who leads and why, and operate the quorum, with the rights of your kubeconfig."""


def main() -> int:
    """Run one command and return its exit code."""
    return cli.main(group=root, program="kubectl leaderlease")
