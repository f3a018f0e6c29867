"""Identifies the Kubernetes cluster in which the operator runs.

A cluster has no name of its own, so the UID of its namespace ``kube-system`` serves as one. The UID of an object of
the chart would change with a reinstallation. The token issuer is equal in many clusters, and keys and CAs are rotated.
"""

import asyncio
from typing import Final

from leaderlease.controller.kube.apiserver import FORBIDDEN, Api, ApiError
from leaderlease.controller.kube.resource import NAMESPACE

SYSTEM_NAMESPACE: Final = "kube-system"


class Cluster:
    """The identity of the operator's cluster.

    Attributes:
        uid: Empty until it has been read.
        refusal: Why it could not be read, or an empty string.
        tried: Set once the API server has answered, with the UID or with a refusal.
    """

    def __init__(self, api: Api) -> None:
        self._api = api
        self.uid = self.refusal = ""
        self.tried = asyncio.Event()

    async def read(self) -> None:
        """Read the UID unless it is known. Without the permission, the operator goes on, and marks nothing.

        Raises:
            ApiError: The request failed for another reason.
        """
        if self.uid:
            return
        try:
            found = await self._api.get(NAMESPACE, "", SYSTEM_NAMESPACE)
        except ApiError as error:
            if error.status != FORBIDDEN:
                raise
            self.refusal = str(error)
        else:
            self.uid, self.refusal = (found["metadata"]["uid"], "") if found else ("", "it does not exist")
        self.tried.set()
