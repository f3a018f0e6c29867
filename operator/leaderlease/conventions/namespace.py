"""Finds the namespace that ``./`` stands for at the beginning of a name.

A pod that cannot find its namespace gets an error. With ``default``, two namespaces would share a lease, or the
replicas of one would not. The search path in ``/etc/resolv.conf`` is not used, because a pod can set its own.
"""

import os
from pathlib import Path
from typing import Final

from leaderlease.base.parsing.files import read_bytes, read_text
from leaderlease.base.parsing.names import LABEL_FORM, OWN_NAMESPACE, in_namespace, is_label
from leaderlease.base.parsing.values import refuse
from leaderlease.conventions.endpoint import PATH_SERVICE_ACCOUNT, VARIABLE_HOST
from leaderlease.errors import ConfigError

DEFAULT: Final = "default"
VARIABLE: Final = "LEADERLEASE_NAMESPACE"
VARIABLE_POD: Final = "POD_NAMESPACE"
VARIABLE_POD_DIRECTORY: Final = "LEADERLEASE_POD_DIR"
FILE: Final = "namespace"
"""The file in the directory of an injected pod, and in that of a service account."""
FILE_BYTES_MAX: Final = 1_024
PATH_HOSTS: Final = Path("/etc/hosts")
HOSTS_OF_POD: Final = b"# Kubernetes-managed hosts file"
"""How the kubelet begins that file. It marks a pod even where cron, sudo or a server has removed all variables."""


def full_name(name: str) -> str:
    """Replace the ``./`` of a name or prefix, with the errors of :func:`own_namespace`. Any other is unchanged."""
    return in_namespace(name, own_namespace()) if name.startswith(OWN_NAMESPACE) else name


def own_namespace() -> str:
    """Return the namespace of this process, which outside a pod is ``default`` unless a variable names one.

    Raises:
        ConfigError: The namespace is invalid or cannot be read, or this is a pod that has no way to learn it.
    """
    for variable in (VARIABLE, VARIABLE_POD):
        if text := os.environ.get(variable, "").strip():
            return _checked(text, variable)
    injected = os.environ.get(VARIABLE_POD_DIRECTORY, "").strip()
    for directory in filter(None, (injected, PATH_SERVICE_ACCOUNT)):
        if os.path.lexists(path := Path(directory, FILE)):
            return _checked(read_text(path, "the pod's namespace", FILE_BYTES_MAX).strip(), str(path))
    if injected or VARIABLE_HOST in os.environ or _has_hosts_of_pod():
        raise ConfigError(
            f"a name begins with {OWN_NAMESPACE}, but this pod does not know its namespace; give the container the "
            f"variable {VARIABLE_POD} with `valueFrom: {{fieldRef: {{fieldPath: metadata.namespace}}}}`"
        )
    return DEFAULT


def _checked(text: str, source: str) -> str:
    if not is_label(text):
        refuse(source, text, f"a namespace of {LABEL_FORM}")
    return text


def _has_hosts_of_pod() -> bool:
    if not os.access(PATH_HOSTS, os.R_OK):
        return False
    return read_bytes(PATH_HOSTS, "hosts file", len(HOSTS_OF_POD)).startswith(HOSTS_OF_POD)
