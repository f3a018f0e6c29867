"""Plans the writes to the two ConfigMaps that nodes read at startup. Performs no I/O.

- The operator compares and writes only its own keys. Other writers may add keys, labels, annotations and owners.
- A ConfigMap that has lost its owner reference, for example in a restore from backup, is adopted.
"""

from collections.abc import Mapping
from typing import Final

from leaderlease.controller.actions import Action, Apply, Merge
from leaderlease.controller.kube.resource import CONFIG_MAP, Json
from leaderlease.controller.quorums.own_quorum import is_owned
from leaderlease.controller.quorums.record import KEY_CLUSTERS, KEY_ERA, KEY_LOCKS_ENDED, KEY_LONGEST, KEY_RESTART
from leaderlease.controller.quorums.resize import KEY_ENDPOINTS, KEY_PEERS

OWN_KEYS: Final = (KEY_CLUSTERS, KEY_ERA, KEY_LOCKS_ENDED, KEY_LONGEST, KEY_RESTART, KEY_ENDPOINTS, KEY_PEERS)


def own_data(found: Json | None) -> dict[str, str]:
    """Return the ConfigMap entries that the operator manages, or an empty dict if the ConfigMap does not exist."""
    return {key: value for key, value in ((found or {}).get("data") or {}).items() if key in OWN_KEYS}


def plan_config_map(
    found: Json | None, data: Mapping[str, str], *, name: str, namespace: str, owners: list[Json]
) -> list[Action]:
    """Return the actions that add ``owners`` to a ConfigMap and make its operator-managed entries equal ``data``."""
    present = own_data(found)
    actions: list[Action] = []
    if found is None or not data.items() <= present.items() or not all(is_owned(found, one["uid"]) for one in owners):
        metadata = {"name": name, "namespace": namespace, "ownerReferences": owners}
        body = {"apiVersion": CONFIG_MAP.api_version, "kind": CONFIG_MAP.name, "metadata": metadata, "data": dict(data)}
        actions.append(Apply(CONFIG_MAP, body))
    if obsolete := sorted(present.keys() - data.keys()):
        # An apply does not remove a key that another field manager has written, such as a backup tool.
        actions.append(Merge(CONFIG_MAP, namespace, name, {"data": dict.fromkeys(obsolete)}))
    return actions
