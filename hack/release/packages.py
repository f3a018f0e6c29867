"""The packages that the Dockerfile puts into an image, as a CycloneDX document."""

import json
import re
from pathlib import Path
from typing import Final

from cyclonedx.model.bom import Bom, BomMetaData
from cyclonedx.model.component import Component, ComponentType
from cyclonedx.output.json import JsonV1Dot6
from packageurl import PackageURL

from release.locks import locked
from release.names import Release, ReleaseError

_BASE: Final = re.compile(
    r"^FROM (?P<name>\S+?):(?P<tag>(?P<python>3\.\d+(?:\.\d+)?)\S*) AS default-base$", re.MULTILINE
)


def describe(release: Release, tree: Path, target: str) -> str:
    """Return the document for one image: its Python packages, and its base image as one component."""
    base = _BASE.search((tree / "Dockerfile").read_text())
    if base is None:
        raise ReleaseError(
            "Dockerfile: the stage default-base must use an image whose tag begins with its Python version"
        )
    versions = locked(tree / "requirements" / f"{target}.txt", base["python"])
    versions["leaderlease"] = release.version
    parts = [_image(base["name"], base["tag"]), *(_library(name, version) for name, version in versions.items())]
    image = _image(release.repository(target), release.version)
    bom = Bom(metadata=BomMetaData(component=image), components=parts)
    bom.register_dependency(image, parts)
    document = json.loads(JsonV1Dot6(bom).output_as_string())
    del document["serialNumber"], document["metadata"]["timestamp"]  # both are optional, and differ in every run
    return json.dumps(document, indent=2) + "\n"


def _image(name: str, tag: str) -> Component:
    return Component(type=ComponentType.CONTAINER, name=name, version=tag, bom_ref=f"{name}:{tag}")


def _library(name: str, version: str) -> Component:
    purl = PackageURL("pypi", name=name, version=version)
    return Component(name=name, version=version, purl=purl, bom_ref=str(purl))
