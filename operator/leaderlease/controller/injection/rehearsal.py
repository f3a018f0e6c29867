"""Finds out whether the replacement of a pod would get its sidecar, without the right to create pods.

The operator sends a dry run of the pod's eviction, with the pod's labels. The API server passes it to the webhook
under the same selectors and over the same connection as a new pod. The webhook refuses it, and its message is the
answer. If the webhook is not called, the dry run succeeds and changes nothing.
"""

from typing import Final

from leaderlease.controller.kube.apiserver import EVICTION, TOO_MANY, Api, ApiError
from leaderlease.controller.kube.resource import GROUP, POD, Json, Pod
from leaderlease.parsing.workloads import value_at

ANNOTATION_REHEARSAL: Final = f"{GROUP}/rehearsal"
"""On such an eviction: the namespace of the operator that asks. The webhooks of other installations do not answer."""
WOULD_INJECT: Final = "leaderlease: the replacement of this pod would get a sidecar"
WOULD_NOT: Final = "leaderlease: the replacement of this pod would get no sidecar: "
OF_ANOTHER: Final = "it belongs to another installation"
NOT_CALLED: Final = (
    "the API server does not call the webhook for this pod: check webhook.namespaceSelector, the webhook's "
    "certificate, and that the API server can reach its port"
)


def is_rehearsal(asked: Json, own_namespace: str) -> bool:
    """Return whether an admission request is a question of this installation's operator."""
    asker = value_at(asked, ("object", "metadata", "annotations", ANNOTATION_REHEARSAL))
    return asked.get("subResource") == EVICTION and bool(asked.get("dryRun")) and asker == own_namespace


def answer(obstacle: str) -> Json:
    """Return the webhook's response; ``obstacle`` is empty if it would inject the replacement."""
    message = WOULD_NOT + obstacle if obstacle else WOULD_INJECT
    return {"allowed": False, "status": {"code": 412, "message": message}}


async def rehearse(api: Api, pod: Pod, own_namespace: str) -> str:
    """Return why the replacement of a pod would get no sidecar; empty if it would get one.

    Raises:
        ApiError: The API server did not answer, or refused for another reason.
    """
    metadata = {
        "name": pod.name,
        "namespace": pod.namespace,
        "labels": pod.labels,
        "annotations": {ANNOTATION_REHEARSAL: own_namespace},
    }
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata, "deleteOptions": {"dryRun": ["All"]}}
    path = POD.path(pod.namespace, pod.name, EVICTION)
    try:
        await api.request("POST", "rehearse", POD, path, body, query=[("dryRun", "All")])
    except ApiError as error:
        if str(error).endswith(WOULD_INJECT):
            return ""
        if WOULD_NOT in str(error):
            return str(error).partition(WOULD_NOT)[2]
        # The API server checks disruption budgets after the webhooks.
        if error.status != TOO_MANY:
            raise
    return NOT_CALLED
