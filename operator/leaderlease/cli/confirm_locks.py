"""``leaderlease quorum confirm-locks``: re-enables permanent locks after a disaster recovery (F8)."""

import click

from leaderlease.cli.connection import Connection, connection_options
from leaderlease.cli.output import output_option, show
from leaderlease.paxos.membership import ERA_MAX


@click.command("confirm-locks", short_help="Confirm after a recovery that the holders of permanent locks have stopped.")
@click.argument("era", type=click.IntRange(0, ERA_MAX))
@connection_options
@output_option
def confirm_locks(era: int, connection: Connection, output: str) -> None:
    """Confirm that all permanent lock holders from before the disaster recovery to ERA have stopped.

    Until then, the quorum grants no permanent lock. `leaderlease get` lists the locks that the surviving disks showed,
    and this command ends them. The lost disks may have known more: check every program that takes such locks. If one
    of them still works, its lock gets a second holder.

    ERA must be the present era, which `leaderlease status` shows. You can repeat the command: it never ends a lock
    that was granted in this era.

    \b
    leaderlease quorum confirm-locks 1
    """
    connection.run(lambda client: client.quorum.confirm_locks(era))
    show(output, {"era": era, "locks_wait": False}, f"era {era} is confirmed: permanent locks are granted", [str(era)])
