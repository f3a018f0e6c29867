"""Checks whether a pod's replacement would get a sidecar, without needing permission to create pods.

The operator sends a dry-run eviction that carries the pod's labels. The API server forwards the request to the webhook
using the same selectors and connection as for a new pod. The webhook denies the request, and reports the result of the
check in its error message. If the webhook is not called, the dry run succeeds and has no effect. So evictions
cannot loop. A dry run of a new pod would prove the same, but needs that permission.
"""

from typing import Final

from leaderlease.base.manifest.workloads import value_at
from leaderlease.controller.kube.apiserver import EVICTION, TOO_MANY, Api, ApiError
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import GROUP, POD, Json

ANNOTATION_REHEARSAL: Final = f"{GROUP}/rehearsal"
"""The annotation on a dry-run eviction that holds the requesting operator's namespace.

Webhooks that belong to other installations ignore the request.
"""
WOULD_INJECT: Final = "leaderlease: the replacement of this pod would get a sidecar"
WOULD_NOT: Final = "leaderlease: the replacement of this pod would get no sidecar: "
OF_ANOTHER: Final = "it belongs to another installation"
NOT_CALLED: Final = (
    "the API server does not call the webhook for this pod: check webhook.namespaceSelector, the webhook's "
    "certificate, and that the API server can reach its port"
)


def is_rehearsal(asked: Json, own_namespace: str) -> bool:
    """Return whether an admission request is a dry-run eviction sent by this installation's operator."""
    asker = value_at(asked, ("object", "metadata", "annotations", ANNOTATION_REHEARSAL))
    return asked.get("subResource") == EVICTION and bool(asked.get("dryRun")) and asker == own_namespace


def answer(obstacle: str) -> Json:
    """Return the admission response to a dry-run eviction.

    ``obstacle`` explains why the replacement pod would not get a sidecar. It is empty if injection would succeed.
    """
    message = WOULD_NOT + obstacle if obstacle else WOULD_INJECT
    return {"allowed": False, "status": {"code": 412, "message": message}}


async def rehearse(api: Api, pod: Pod, own_namespace: str) -> str:
    """Use a dry-run eviction to check whether the pod's replacement would get a sidecar.

    Returns:
        The reason why injection would not happen, or an empty string if injection would succeed.

    Raises:
        ApiError: The API server did not respond, or rejected the request for an unrelated reason.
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
