"""The command behind ``make dist``, ``make images`` and ``make publish``. Each includes the one before it.

The settings are the variables of the Makefile. They come through the environment, so no shell interprets them.
"""

import argparse
import contextlib
import os
import signal
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from cluster.shell import ClusterError
from leaderlease.version import __version__
from release import files, images, registry, source
from release.names import TARGETS, Release, ReleaseError


def _say(text: str) -> None:
    print(f"release: {text}", file=sys.stderr, flush=True)


def _read_recipe() -> images.Recipe:
    platforms = os.environ["PLATFORMS"].replace(",", " ").split()
    recipe = images.Recipe(tuple(dict.fromkeys(platforms)), os.environ["BASE"], os.environ["SOURCE_URL"])
    images.require_emulators(recipe)
    return recipe


@contextlib.contextmanager
def _built(release: Release, recipe: images.Recipe | None, output: Path) -> Iterator[dict[str, str]]:
    """Write the files, with a recipe also build the images, and yield the image index of each target.

    The output folder changes only after everything was built.
    """
    with tempfile.TemporaryDirectory() as scratch, contextlib.ExitStack() as stack:
        tree, folder = source.copy(release, Path(scratch)), Path(scratch, "dist")
        files.write(release, tree, folder)
        indexes = {}
        if recipe is not None:
            for target in TARGETS:
                indexes[target] = stack.enter_context(images.new_index())
                (folder / release.package_list(target)).unlink()
                for platform in recipe.platforms:
                    _say(f"building {release.image(target)} for {platform}")
                    image = images.build(recipe, tree, target, platform, indexes[target])
                    (folder / release.package_list(target, platform)).write_text(images.scan(release, target, image))
        files.deliver(folder, output)
        _say(f"the files of version {release.version} are in {output}")
        yield indexes


def _publish(release: Release, output: Path) -> None:
    if release.final_version != __version__.partition("-")[0]:
        raise ReleaseError(
            f"VERSION: invalid value {release.version!r}: must be {__version__}, as in "
            "operator/leaderlease/version.py, or a pre-release of it"
        )
    recipe = _read_recipe()
    with registry.logged_in(release) as login:
        registry.require_unpublished(release, login)
        with _built(release, replace(recipe, login=login.buildah), output) as indexes:
            registry.push(release, login, indexes, output)
    _say(f"pushed {', '.join(map(release.image, TARGETS))} and {release.chart}")


def _act(action: str) -> None:
    release = Release.parse(os.environ["REGISTRY"], os.environ["VERSION"] or __version__)
    output = Path(os.environ["DIST"]).expanduser()
    files.require_replaceable(output)
    source.require_current_locks()
    if action == "publish":
        _publish(release, output)
    else:
        with _built(release, _read_recipe() if action == "images" else None, output):
            _say("nothing was pushed")


def main() -> int:
    """Do what the argument says, and return the exit code."""
    parser = argparse.ArgumentParser(prog="release", description=__doc__)
    parser.add_argument("action", choices=("dist", "images", "publish"))
    action = parser.parse_args().action
    for number in (signal.SIGTERM, signal.SIGHUP):  # so that the login is deleted
        signal.signal(number, signal.default_int_handler)
    try:
        _act(action)
    except (ReleaseError, ClusterError, OSError) as error:
        _say(str(error))
        return 1
    except KeyboardInterrupt:
        _say("interrupted")
        return 128 + signal.SIGINT
    return 0


sys.exit(main())
