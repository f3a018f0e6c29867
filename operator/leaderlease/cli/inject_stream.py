"""Changes the workloads and Services for ``leaderlease inject``, and writes the documents again. Performs no I/O."""

from typing import Final

import msgspec

from leaderlease.base.manifest.documents import Document, Json, Path, rewrite
from leaderlease.base.manifest.workloads import TEMPLATES, BadField, Item, checked_pod, replaced, value_at
from leaderlease.cli.inject_input import Found, Input, at_line, listed, with_line
from leaderlease.cli.inject_mistakes import (
    asks_for,
    check_annotations,
    find_labels,
    is_injected,
    pod_specs,
    why_unlabelled,
)
from leaderlease.cli.inject_services import ROLE, SELECTOR, Services
from leaderlease.cli.inject_singletons import check_probes, check_review, has_wrapper, labels_pods
from leaderlease.controller.injection.inject import Injection, inject
from leaderlease.controller.injection.parameters import read_parameters
from leaderlease.controller.injection.singleton_label import LABEL_PATH, is_wrapped, translate
from leaderlease.controller.injection.singleton_workloads import check_lease, lease_of, variables_by_hand
from leaderlease.controller.injection.wrappers import check_wrappers
from leaderlease.controller.kube.pods import is_batch, sidecar_state, singleton_container
from leaderlease.controller.kube.resource import (
    ANNOTATION_HOST_NETWORK,
    ANNOTATION_SIDECAR,
    ANNOTATION_TRIAL,
    ANNOTATION_WARNING,
    DIRECT,
    LABEL_INJECT,
    LABEL_ROLE,
    LABEL_SINGLETON,
    SIDECAR,
)
from leaderlease.controller.kube.specs import lease_spec
from leaderlease.errors import ConfigError

OUTPUT_CHARS_MAX: Final = 256 << 20
"""Maximum size of the result, which is kept in memory until it is complete."""
REASONS: Final = {
    "injected": "it already has the sidecar: to update the sidecar, run this command on the original manifest",
    DIRECT: "it already has its credentials: to update them, run this command on the original manifest",
    "own": f"it has its own container named {SIDECAR}: rename that container, unless it is the sidecar",
    "off": f'its label {LABEL_INJECT} is "false": set it to the name of a LeaderLease instead',
    "host network": f'it has hostNetwork: true: add the annotation {ANNOTATION_HOST_NETWORK}: "true" to the pod, '
    "and dnsPolicy: ClusterFirstWithHostNet",
    "windows": "it runs on Windows, and the sidecar requires Linux: use the Python SDK in the application, with the "
    f'annotation {ANNOTATION_SIDECAR}: "false"',
}
"""Maps a labelled pod's sidecar state to a message that explains why the pod was skipped and how to fix it."""
UNKNOWN_KIND: Final = (
    "this command cannot locate the pod template in objects of this kind: copy the template from an injected "
    "Deployment, or leave the object out of the input and use the operator's webhook"
)
BARE_LIST: Final = "kubectl does not read a bare list: put the objects into a List, or separate them with ---"
UNCHECKED_KIND: Final = (
    "this command cannot locate the pod template in objects of this kind, so only the webhook checks its pods: add "
    f"{ROLE} to the selectors of their Services yourself"
)
LOST_RULES: Final = (
    "so no revision gets a trial, standbys are ready at once, nobody sets the label "
    f"{LABEL_ROLE}, and a change of the lease is not reviewed; if an operator serves the lease, add its LeaderLease "
    "to the input to restore these rules"
)
REHEARSAL: Final = Injection(image="unused", endpoints=("unused:7400",))
"""The settings with which a singleton is injected only to see whether the webhook would refuse it."""


class Stream:
    """The output for an input.

    Args:
        injection: None leaves the injection to the webhook. Then only labelled singletons are checked.
        lease: The value of ``--lease``.
        singleton: The value of ``--singleton``.

    Attributes:
        texts: The output documents. Unchanged documents are preserved verbatim.
        injected: The names of the objects that received a sidecar.
        changed: One line for each other change.
        warnings: One line for each skipped object that is not an error, and for each other non-fatal problem.
        has_singleton: Whether a pod has the label of a singleton.

    Raises:
        ConfigError: An object is invalid, or would run without what it asks for. The message has its line number.
    """

    def __init__(self, given: Input, injection: Injection | None, *, lease: str = "", singleton: str = "") -> None:
        self._input = given
        self._injection = injection
        self._lease = lease
        self._singleton = singleton
        self._services = Services(given)
        self._changes: dict[Found, dict[Path, Json]] = {}
        self._unserved: dict[str, None] = {}
        self._size = 0
        self.texts: list[str] = []
        self.injected: list[str] = []
        self.changed: list[str] = []
        self.warnings: list[str] = []
        self.has_singleton = False
        for found in given.objects:
            with with_line(found.source, found.document):
                self._visit(found)
        if self._unserved:
            self.warnings.append(f"the input has no LeaderLease {listed(list(self._unserved))}, {LOST_RULES}")
        for found in given.objects if self.has_singleton else ():
            if found.is_a("Service"):
                self._visit_service(found)
        for source, documents in given.files.items():
            self._write_file(source, documents, is_joined=len(given.files) > 1)

    def _visit(self, found: Found) -> None:
        item, name = found.item, self._input.title(found)
        if found is self._input.chosen or asks_for(item, LABEL_SINGLETON):
            try:
                self._visit_singleton(found)
            except BadField as error:
                raise BadField(error.path, f"{name}: {error}") from error
            self.has_singleton = True
            return
        try:
            outcome = "" if self._injection is None else self._outcome(found)
        except BadField as error:
            if item.lists in ((), ("List",)):
                raise BadField(error.path, f"{name}: {error}") from error
            # Typed and nested lists come from other tools, so a fault in them does not stop the stream.
            outcome = str(error) if self._is_meant(item) else ""
        if isinstance(outcome, dict):
            self._put_injected(found, outcome)
            self._services.add_pods(found, outcome)
            return
        self._services.add_other(found)
        if outcome and self._goes_without(item):
            raise BadField(item.path, f"{name} cannot be injected: {outcome}")
        if outcome:
            self._skip(found, outcome)

    def _visit_singleton(self, found: Found) -> None:
        """Inject or check an object that mentions the label. It is skipped only if something else protects it."""
        item = found.item
        if "" in item.lists:
            raise BadField(item.path, BARE_LIST)
        if not item.is_workload:
            self._visit_unknown_singleton(found)
            return
        original = checked_pod(item)
        pod = self._labelled(found, original) if found is self._input.chosen else original
        view = _view(pod)
        check_review(item, view)
        if is_wrapped(view):
            self._skip(found, REASONS[DIRECT])
            self._services.add_pods(found, view, is_singleton=ANNOTATION_TRIAL in view["metadata"]["annotations"])
            return
        lease = self._input.lease(found, lease_of(view))
        has_operator = self._injection is None or lease is not None
        injected = self._injected(found, view, has_operator=has_operator, is_set=_is_set(lease))
        self._services.add_pods(found, injected, is_singleton=has_operator)
        if not has_operator and not is_batch(view["spec"]):
            self._unserved[f"{self._input.namespace_of(found)}/{lease_of(view)}"] = None
        if self._injection is not None:
            self._put_injected(found, _with_sidecar(pod, view, injected))
        elif pod is not original:
            self._put(found, TEMPLATES[item.kind], pod)

    def _visit_unknown_singleton(self, found: Found) -> None:
        body = found.item.body
        if has_wrapper(body):
            self._skip(found, REASONS[DIRECT])
        elif self._injection is not None:
            raise BadField(found.item.path, UNKNOWN_KIND)
        elif labels_pods(body):
            self._skip(found, UNCHECKED_KIND)
        else:
            path, _, key = next(find_labels(body, LABEL_SINGLETON))
            raise BadField(
                (*found.item.path, *path, key), f"{key} has no effect: give its pods the label {LABEL_SINGLETON}"
            )
        self._services.add_other(found)

    def _labelled(self, found: Found, pod: Json) -> Json:
        """Return the pod template with the label from ``--singleton``."""
        path = (*found.item.path, *TEMPLATES[found.item.kind], *LABEL_PATH)
        if (own := value_at(pod, LABEL_PATH)) == self._singleton:
            return pod
        if own:
            raise BadField(
                path, f"label {LABEL_SINGLETON} is {own!r}, but --singleton is {self._singleton!r}; remove one of them"
            )
        if is_wrapped(_view(pod)):
            raise BadField(path, f"--singleton cannot label it, because {REASONS[DIRECT]}")
        self.changed.append(f"{self._input.title(found)}: its pods have the label {LABEL_SINGLETON}: {self._singleton}")
        metadata = pod.get("metadata") or {}
        labels = {**(metadata.get("labels") or {}), LABEL_SINGLETON: self._singleton}
        return {**pod, "metadata": {**metadata, "labels": labels}}

    def _visit_service(self, found: Found) -> None:
        outcome = self._services.plan(found)
        if isinstance(outcome, dict):
            self._put(found, SELECTOR, outcome)
            self.changed.append(f"{self._input.title(found)}: its selector has {ROLE}")
        elif outcome:
            self._skip(found, outcome)

    def _outcome(self, found: Found) -> Json | str:
        """Return the pod with the sidecar added, or a string that explains why the pod was skipped.

        The string is empty if the pod did not request a sidecar.
        """
        item = found.item
        if "" in item.lists:
            return BARE_LIST if self._is_meant(item) else ""
        if not item.is_workload:
            return UNKNOWN_KIND if self._is_meant(item) else ""
        pod = checked_pod(item)
        view = _view(pod, self._lease)
        if LABEL_INJECT not in view["metadata"]["labels"]:
            return why_unlabelled(item, view)
        state = sidecar_state(view)
        if state != "wanted":
            return REASONS.get(state, f"its state is {state!r}")
        return _with_sidecar(pod, view, self._injected(found, view))

    def _injected(self, found: Found, view: Json, *, has_operator: bool = True, is_set: bool = False) -> Json:
        injection = msgspec.structs.replace(self._injection or REHEARSAL, has_operator=has_operator)
        try:
            pod = translate(view)
            parameters = read_parameters(pod)
            check_lease(pod, is_set=is_set)
            if self._injection is not None:  # Otherwise the probes stay, and the API server checks them.
                check_probes(pod["spec"])
            injected = inject(pod, injection, parameters)
            check_annotations(found.item, pod)
            check_wrappers(pod, namespace=self._input.namespace_of(found), endpoints=injection.endpoints)
        except ConfigError as error:
            in_pod = error.path if isinstance(error, BadField) else ()
            raise BadField((*found.item.path, *TEMPLATES[found.item.kind], *in_pod), str(error)) from error
        return injected

    def _is_meant(self, item: Item) -> bool:
        """Return whether an object of any kind looks like a workload that should get a sidecar."""
        return asks_for(item, LABEL_INJECT) or bool(self._lease and pod_specs(item.body))

    def _goes_without(self, item: Item) -> bool:
        """Return whether a skipped object has a pod that is labelled for injection, and would run without it."""
        values = [mapping[key] for _, mapping, key in find_labels(item.body, LABEL_INJECT)]
        is_off = all(value in ("false", False) for value in values) if values else not self._lease
        if is_off:
            return False
        if item.is_workload:
            pod = value_at(item.body, TEMPLATES[item.kind])
            label = value_at(pod, ("metadata", "labels", LABEL_INJECT))
            return label != "false" and not is_injected(value_at(pod, ("spec",)))
        return not all(map(is_injected, pod_specs(item.body)))

    def _put_injected(self, found: Found, pod: Json) -> None:
        name, steps = self._input.title(found), TEMPLATES[found.item.kind]
        self.injected.append(name if singleton_container(pod["spec"]) is None else f"{name}, as a singleton")
        if warning := pod["metadata"]["annotations"].get(ANNOTATION_WARNING):
            self.warnings.append(found.at_line(f"{name}: {warning}"))
        if found.item.kind == "Job" and (by_hand := variables_by_hand(replaced(found.item.body, {steps: pod}))):
            pod = replaced(pod, {by_hand[0][len(steps) :]: by_hand[1]})
        self._put(found, steps, pod)

    def _put(self, found: Found, path: Path, value: Json) -> None:
        self._changes[found] = {(*found.item.path, *path): value}

    def _skip(self, found: Found, why: str) -> None:
        self.warnings.append(found.at_line(f"skipped {self._input.title(found)}: {why}"))

    def _write_file(self, source: str, documents: list[tuple[Document, list[Found]]], *, is_joined: bool) -> None:
        """Add the documents of a file to the output.

        If the output joins several files, it is a YAML stream, in which even JSON objects need a ``---`` between them.
        """
        if is_joined:
            self._separate()
        is_separated = True
        for document, objects in documents:
            if document.value is None or document.is_ignored:
                is_separated |= document.text.startswith("---") or "\n---" in document.text
            else:
                if is_joined and not is_separated:
                    self._separate()
                is_separated = False
            with with_line(source, document):
                self._write(source, document, objects)

    def _separate(self) -> None:
        self.texts.append("---\n" if not self.texts or self.texts[-1].endswith("\n") else "\n---\n")

    def _write(self, source: str, document: Document, objects: list[Found]) -> None:
        if document.is_ignored:
            reason = "kubectl ignores this text, because the document before it has ended: add a --- line before it"
            self.warnings.append(at_line(source, document, (), reason))
        text = document.text
        if changes := {path: value for one in objects for path, value in self._changes.pop(one, {}).items()}:
            text, is_kept = rewrite(text, document.value, replaced(document.value, changes))
            if not is_kept:
                reason = "the comments and the layout of this document could not be kept"
                self.warnings.append(at_line(source, document, (), reason))
        self._size += len(text)
        if self._size > OUTPUT_CHARS_MAX:
            raise ConfigError(f"the output exceeds {OUTPUT_CHARS_MAX} characters; split the input")
        self.texts.append(text)


def _is_set(lease: Json | None) -> bool:
    try:
        return lease is not None and lease_spec(lease).is_set
    except msgspec.ValidationError:
        return False  # The API server says what is wrong with it.


def _view(pod: Json, lease: str = "") -> Json:
    """Return a copy of the pod with the ``--lease`` label added and null labels and annotations removed."""
    metadata = {
        part: {key: value for key, value in (value_at(pod, ("metadata", part)) or {}).items() if value is not None}
        for part in ("labels", "annotations")
    }
    if LABEL_SINGLETON in (value_at(pod, ("metadata", "labels")) or ()):
        metadata["labels"].setdefault(LABEL_SINGLETON, "")  # refused, where a removed label would protect nothing
    if lease:
        metadata["labels"].setdefault(LABEL_INJECT, lease)
    # Injection reads these two fields only to detect Windows pods, so malformed values can be ignored.
    unusable = [key for key in ("os", "nodeSelector") if not isinstance(pod["spec"].get(key), dict)]
    return {"metadata": metadata, "spec": {key: value for key, value in pod["spec"].items() if key not in unusable}}


def _with_sidecar(pod: Json, view: Json, injected: Json) -> Json:
    """Return a copy of ``pod`` with the changes from its ``view`` to ``injected``, keeping all other fields."""
    metadata = dict(pod.get("metadata") or {})
    for part, values in injected["metadata"].items():
        removed = view["metadata"][part].keys() - values.keys()
        metadata[part] = {
            key: value for key, value in (metadata.get(part) or {}).items() if key not in removed
        } | values
    return {**pod, "metadata": metadata, "spec": {**pod["spec"], **injected["spec"]}}
