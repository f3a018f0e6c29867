"""Downloads axe-core, the accessibility checker of the browser tests, and writes it to the given path.

The variable NPM_CONFIG_REGISTRY names a mirror of the npm registry.
"""

import base64
import hashlib
import io
import os
import sys
import tarfile
import urllib.request
from pathlib import Path

VERSION = "4.14.1"
SHA512 = "FHfa+lmNjQZfJz1q8wKqIDwC6DExcHt/pkjNQb09a3NPjCKg2rhu5qb2S4r76ASyFNNtuFooJpZe37OgudVGtQ=="
"""As printed by ``npm view axe-core@VERSION dist.integrity``."""
TIMEOUT_S = 120


def main(target: Path) -> None:
    registry = os.environ.get("NPM_CONFIG_REGISTRY", "https://registry.npmjs.org").rstrip("/")
    try:
        with urllib.request.urlopen(f"{registry}/axe-core/-/axe-core-{VERSION}.tgz", timeout=TIMEOUT_S) as response:
            archive = response.read()
    except OSError as error:
        sys.exit(f"could not download axe-core {VERSION}: {error}")
    if base64.b64encode(hashlib.sha512(archive).digest()).decode() != SHA512:
        sys.exit(f"axe-core {VERSION} does not have the expected hash")
    with tarfile.open(fileobj=io.BytesIO(archive)) as package:
        script = package.extractfile("package/axe.min.js")
        assert script is not None
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(script.read())


if __name__ == "__main__":
    main(Path(sys.argv[1]))
