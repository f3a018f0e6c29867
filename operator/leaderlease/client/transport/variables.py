"""The environment variables that name a client's credentials. The commands and the SDK read the same ones."""

import os
from pathlib import Path
from typing import Final

TLS_CERT: Final = "LEADERLEASE_TLS_CERT"
TLS_KEY: Final = "LEADERLEASE_TLS_KEY"
TLS_CA: Final = "LEADERLEASE_TLS_CA"
TOKEN_FILE: Final = "LEADERLEASE_TOKEN_FILE"
TLS: Final = (TLS_CERT, TLS_KEY, TLS_CA)
"""In the order of the argument ``tls``."""
POD_UID: Final = ("LEADERLEASE_POD_UID", "POD_UID")


def path_in(variable: str) -> Path | None:
    """Return the path in a variable, or None if the variable is empty or not set."""
    text = os.environ.get(variable)
    return Path(text) if text else None


def pod_uid_for_token() -> str:
    """Return the pod's UID if a variable names a token. The nodes accept a pod's token only with that UID."""
    return next(filter(None, map(os.environ.get, POD_UID)), "") if path_in(TOKEN_FILE) else ""
