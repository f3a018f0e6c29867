"""Help texts that show the options of a command in sections."""

from collections.abc import Mapping
from typing import Any, Final

import click

CONNECTION: Final = "--endpoints --tls-ca --tls-cert --tls-key --token-file"
LAST_SECTION: Final = "More"


class GroupedCommand(click.Command):
    """A command with many options.

    Args:
        sections: The flags of each section by its title, separated by blanks. All other options are shown last.
    """

    def __init__(self, *arguments: Any, sections: Mapping[str, str], **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        self.sections = sections

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write each section, and then the subcommands, if there are any."""
        options = [one for one in self.get_params(ctx) if isinstance(one, click.Option)]
        rows = {one.opts[0]: row for one in options if (row := one.get_help_record(ctx)) is not None}
        sections = {title: [rows.pop(flag) for flag in flags.split()] for title, flags in self.sections.items()}
        for title, section in {**sections, LAST_SECTION: list(rows.values())}.items():
            with formatter.section(title):
                formatter.write_dl(section)
        if isinstance(self, click.Group):
            self.format_commands(ctx, formatter)


class GroupedGroup(GroupedCommand, click.Group):
    """A command with many options, and with subcommands."""
