"""The registry and the version of a release, and the names that follow from them."""

import re
from dataclasses import dataclass
from typing import Final, Self

TARGETS: Final = ("agent", "operator")
"""The targets of the Dockerfile. Each has a lock file of the same name."""

_NUMBER: Final = r"(?:0|[1-9][0-9]{0,5})"
_VERSION: Final = rf"{_NUMBER}\.{_NUMBER}\.{_NUMBER}(?:-(?:alpha|beta|rc)\.{_NUMBER})?"
"""The versions that Python, Helm, image tags and Kubernetes labels all accept."""
_LABEL: Final = r"[a-z0-9]+(?:-+[a-z0-9]+)*"
_PORT: Final = r":[1-9][0-9]{0,4}"
_HOST: Final = rf"(?:{_LABEL}(?:\.{_LABEL})+(?:{_PORT})?|{_LABEL}{_PORT}|localhost)"
"""Container runtimes take any other first word for an account at Docker Hub."""
_REGISTRY: Final = rf"{_HOST}(?:/[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*)*"
REGISTRY_MAX_CHARACTERS: Final = 255 - len("/leaderlease-operator")


class ReleaseError(Exception):
    """The release cannot be made. The text is for the user."""


@dataclass(frozen=True)
class Release:
    """One version in one registry.

    Attributes:
        registry: A host and an optional path, such as ``registry.example.com/team``.
        version: A semantic version, without a ``v``.
    """

    registry: str
    version: str

    @classmethod
    def parse(cls, registry: str, version: str) -> Self:
        """Check the user's input. A git tag may begin with ``v``, and an account name may have capital letters."""
        release = cls(registry.strip().lower().removesuffix("/"), version.strip().removeprefix("v"))
        if len(release.registry) > REGISTRY_MAX_CHARACTERS or not re.fullmatch(_REGISTRY, release.registry):
            shown = re.sub(r"(?s).*@", "***@", registry)
            raise ReleaseError(
                f"REGISTRY: invalid value {shown!r}: must be a host and an optional path, such as "
                f"registry.example.com/team, of at most {REGISTRY_MAX_CHARACTERS} characters"
            )
        if not re.fullmatch(_VERSION, release.version):
            raise ReleaseError(
                f"VERSION: invalid value {version!r}: must be like 1.2.3, 1.2.3-alpha.1, 1.2.3-beta.1 or 1.2.3-rc.1"
            )
        return release

    @property
    def host(self) -> str:
        """The registry without its path."""
        return self.registry.partition("/")[0]

    @property
    def final_version(self) -> str:
        """The version without the suffix of a pre-release."""
        return self.version.partition("-")[0]

    @property
    def chart(self) -> str:
        """The address of the chart in the registry."""
        return f"oci://{self.registry}/leaderlease"

    @property
    def chart_file(self) -> str:
        """The file name of the packaged chart."""
        return f"leaderlease-{self.version}.tgz"

    def repository(self, target: str) -> str:
        """Return the name of an image. It adds one level to the path, because some registries allow no more."""
        return f"{self.registry}/leaderlease-{target}"

    def image(self, target: str) -> str:
        """Return the name of an image with its tag."""
        return f"{self.repository(target)}:{self.version}"

    def package_list(self, target: str, platform: str = "") -> str:
        """Return the file name of an image's package list, or of the list for one platform."""
        suffix = f"-{platform.replace('/', '-')}" if platform else ""
        return f"leaderlease-{target}-{self.version}{suffix}.cdx.json"
