"""Pushes the images and the chart of a release."""

import contextlib
import os
import re
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from cluster.images import buildah
from cluster.shell import ClusterError, run
from release.names import Release, ReleaseError

USER_VARIABLE: Final = "REGISTRY_USER"
PASSWORD_VARIABLE: Final = "REGISTRY_PASSWORD"
_ABSENT: Final = re.compile(r": not found|status code 40[34]")
"""Some registries deny access to a repository that does not exist yet. If access is really denied, the push fails."""


@dataclass(frozen=True)
class Login:
    """The options by which buildah and Helm find their credentials. Without options, they use the user's own."""

    buildah: tuple[str, ...] = ()
    helm: tuple[str, ...] = ()


@contextlib.contextmanager
def logged_in(release: Release) -> Iterator[Login]:
    """Log in with the credentials of the environment, if it has any, and delete the login afterwards."""
    user = os.environ.get(USER_VARIABLE, "")
    password = os.environ.pop(PASSWORD_VARIABLE, "")  # the programs that build the release do not need it
    if bool(user) != bool(password):
        raise ReleaseError(f"{USER_VARIABLE} and {PASSWORD_VARIABLE}: set both or neither")
    if not user:
        yield Login()
        return
    with tempfile.TemporaryDirectory() as folder:
        login = Login((f"--authfile={folder}/buildah.json",), (f"--registry-config={folder}/helm.json",))
        # With an empty file, Helm would store the password in the user's keyring.
        Path(folder, "helm.json").write_text(f'{{"auths": {{"{release.host}": {{}}}}}}')
        who = (f"--username={user}", "--password-stdin", release.host)
        buildah("login", *login.buildah, *who, stdin=password)
        run("helm", "registry", "login", *login.helm, *who, stdin=password)
        yield login


def require_unpublished(release: Release, login: Login) -> None:
    """Refuse a version whose chart is in the registry. Its users rely on its tags never changing."""
    try:
        run("helm", "show", "chart", *login.helm, release.chart, f"--version={release.version}")
    except ClusterError as error:
        if _ABSENT.search(str(error)):
            return
        raise
    raise ReleaseError(f"VERSION: invalid value {release.version!r}: must be new, but {release.chart} has it already")


def push(release: Release, login: Login, indexes: Mapping[str, str], folder: Path) -> None:
    """Push the image index of each target, then the chart. So a published chart never lacks its images."""
    require_unpublished(release, login)
    for target, index in indexes.items():
        buildah("manifest", "push", "--quiet", "--all", *login.buildah, index, f"docker://{release.image(target)}")
    run("helm", "push", *login.helm, folder / release.chart_file, f"oci://{release.registry}")
