"""The plugin of the command `celery`.

The command imports its plugins before it reads a URL. That registers the scheme, so that
`celery --broker spanlog:///PATH` needs no application.
"""

import click

from .._spanlog import __version__


@click.command("spanlog", hidden=True)
def version() -> None:
    """Prints the version of spanlog."""
    click.echo(__version__)
