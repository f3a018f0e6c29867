"""Turns the report or the log of a sidecar into a cause.

A sidecar gives its reason as text. Matching that text also works for the sidecars of earlier releases, which stay in
their pods after an upgrade, and it costs a sidecar no memory.
"""

import re
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.conventions.endpoint import is_kubernetes_lease
from leaderlease.diagnosis import causes, commands
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.facts import EndpointReport, Facts, PodFacts, RefusalReport, SidecarReport
from leaderlease.net.reasons import NOT_DECLARED
from leaderlease.parsing.values import printable_line

REASON_CHARS_MAX: Final = 512
"""The limit of a sidecar's reason. Whatever else listens on its port could send more."""
REPORT_BYTES_MAX: Final = 16 << 10
UNHEALTHY: Final = "unhealthy"
SILENT: Final = "silent"
FORMER: Final = "former leader"
"""States that no sidecar reports: its host does not answer, or its log shows that its last term has ended."""
IDLE: Final = "so its Lease endpoint does not compete"
"""The end of the reason that an endpoint gives in a pod without the label."""
OTHER_LEASES_MAX: Final = 8

_CONNECTION: Final = re.compile(
    r"(?:could not connect to|this client was rejected by) .*?:\d+: (.*?)(?:; check the a|$)"
)
_FAILURES: Final = {
    causes.OTHER_CLUSTER: re.compile(r"it belongs to cluster [-\w]+, but this client is connected to cluster [-\w]+"),
    causes.TOKEN_REFUSED: re.compile(
        r"(?<=refuses this client: )(?:token: |this quorum requires a |this node has not received the keys)[^;]*"
    ),
    causes.UNTRUSTED_CA: re.compile(r"its certificate is not trusted \([^;]*\)"),
}
"""Errors that prove a cause even if only one node is concerned, because that node has answered."""
_UNKNOWN_HOST: Final = re.compile(r"unknown host.*")
_LOG_LINE: Final = re.compile(r"\S+ \S+ [A-Z] (?P<logger>leaderlease[.\w]*): (?P<msg>.*)")
_ELECTED: Final = re.compile(r"elected, term (\d{1,16})")
_ENDED: Final = re.compile(r"releasing term \d+|term \d+ (was lost|will expire)")
_REFUSED: Final = re.compile(r"refused a request \((\w+)\): (.*)")
_OTHER_LEASE: Final = re.compile(r"the program asked for another Lease: (\S+)")
_NODE_FAILURE: Final = re.compile(r"(\S+:\d+): (.*)")


class _Record(msgspec.Struct):
    logger: str = ""
    msg: str = ""


def parse_report(body: bytes) -> SidecarReport | None:
    """Return the report in a response to ``GET /v1/leases/NAME``, or None if it is not a sidecar's."""
    try:
        report = msgspec.json.decode(body[:REPORT_BYTES_MAX], type=SidecarReport)
    except (ValueError, RecursionError):
        return None
    if not report.state:
        return None
    endpoint = report.endpoint
    if endpoint is not None:
        refusal = endpoint.refusal
        endpoint = replace(
            endpoint,
            refusal=refusal and replace(refusal, code=_line(refusal.code), message=_line(refusal.message)),
            other_leases=tuple(filter(is_kubernetes_lease, endpoint.other_leases[:OTHER_LEASES_MAX])),
        )
    return replace(report, state=_line(report.state), reason=_line(report.reason), endpoint=endpoint)


def _line(text: str) -> str:
    return printable_line(text[:REASON_CHARS_MAX])


def report_in_log(log: str, name: str) -> SidecarReport:
    """Return the state of the lease ``name`` that the end of a sidecar's log shows. The log may be text or JSON."""
    records = [_parse_line(line) for line in log.splitlines()]
    report = _state_in(records, name)
    said = [_line(one.msg) for one in records if one.logger.startswith("leaderlease.endpoint")]
    if not said:
        return report
    endpoint = EndpointReport()
    for text in said:
        endpoint = _endpoint_after(endpoint, text.removeprefix(f"{name}: "))
    idle = next((text for text in said if text.endswith(IDLE)), "")
    return replace(report, reason=idle or report.reason, endpoint=endpoint)


def _endpoint_after(report: EndpointReport, text: str) -> EndpointReport:
    """Return what an endpoint knows about its program after one of its log messages."""
    if found := _REFUSED.fullmatch(text):
        return replace(report, refusal=RefusalReport(found[1], found[2]))
    if text == "accepted a write":
        return replace(report, refusal=None, requests=1)
    if text.startswith("received the first request") or _ELECTED.match(text):
        return replace(report, requests=1)
    if (found := _OTHER_LEASE.fullmatch(text)) and is_kubernetes_lease(found[1]):
        return replace(report, other_leases=(*report.other_leases, found[1])[-OTHER_LEASES_MAX:])
    return report


def _state_in(records: list[_Record], name: str) -> SidecarReport:
    unhealthy = ""
    campaign = SidecarReport()
    is_cut_off = False
    failures: dict[str, str] = {}
    for record in records:
        text = _line(record.msg)
        own = text.removeprefix(f"{name}: ")
        if record.logger == "leaderlease.sidecar.health" and text.startswith("the application is "):
            unhealthy = text.partition("unhealthy: ")[2]
        elif record.logger == "leaderlease.sidecar.candidate":
            if own != text:
                campaign = _after(campaign, own)
        elif record.logger == "leaderlease.endpoint" and own != text and (_ELECTED.match(own) or _ENDED.match(own)):
            campaign = _after(campaign, own)
        elif record.logger == "leaderlease.session" and text.startswith("connected to "):
            is_cut_off = False
            failures.clear()
        elif record.logger == "leaderlease.session" and (found := _NODE_FAILURE.fullmatch(text)):
            # This alone proves nothing: a connected sidecar also dials a second node, to keep it in reserve.
            failures[found[1]] = found[2]
        elif "could not connect to " in text or "this client was rejected by " in text:
            is_cut_off = True
    if campaign.is_leader:
        return campaign
    if unhealthy:
        return SidecarReport(UNHEALTHY, unhealthy)
    if is_cut_off and failures:
        reasons = "; ".join(dict.fromkeys(failures.values()))
        return SidecarReport(campaign.state, f"could not connect to {next(iter(failures))}: {reasons}")
    return campaign


def _after(report: SidecarReport, text: str) -> SidecarReport:
    """Return the state of a campaign after one of its log messages."""
    if found := _ELECTED.match(text):
        return SidecarReport("leading", is_leader=True, term=int(found[1]))
    if _ENDED.match(text):
        return SidecarReport(FORMER)
    return report if report.is_leader else SidecarReport(report.state, text if NOT_DECLARED in text else "")


def _parse_line(line: str) -> _Record:
    if found := _LOG_LINE.fullmatch(line):
        return _Record(found["logger"], found["msg"])
    try:
        return msgspec.json.decode(line, type=_Record)
    except (ValueError, RecursionError):
        return _Record()


def obstacle_in(report: SidecarReport) -> tuple[str, str]:
    """Return the reason that a report shows, and the sidecar's own words for it. Both are empty if there is none."""
    if report.state == UNHEALTHY:
        return causes.HEALTH_CHECK_FAILING, report.reason
    for reason, pattern in _FAILURES.items():
        if found := pattern.search(report.reason):
            return reason, found[0]
    if not (found := _CONNECTION.search(report.reason)):
        return "", ""
    # One name that does not resolve is only a node without a pod.
    unresolved = [_UNKNOWN_HOST.search(one) for one in found[1].split("; ") if not one.startswith("the member at ")]
    if all(unresolved) and (first := next(iter(unresolved), None)):
        return causes.DNS_FAILURE, first[0]
    return causes.CANNOT_CONNECT, found[1]


def sidecar_cause(facts: Facts, pod: PodFacts, report: SidecarReport) -> Cause | None:
    """Return what keeps a sidecar from competing, or None if its report shows no obstacle."""
    reason, words = obstacle_in(report)
    log = commands.sidecar_log(facts, pod.name)
    describe = commands.kubectl(facts, "describe", "pod", pod.name)
    edit = commands.edit_template(facts, pod)
    match reason:
        case causes.HEALTH_CHECK_FAILING:
            advice = "Repair the application, or correct the annotation leaderlease.dev/health-*. To see the pod"
            return Cause(reason, f"fails its health check: {words}", advice, describe)
        case causes.OTHER_CLUSTER:
            advice = "If the nodes were installed again on purpose, replace the pod"
            delete = commands.kubectl(facts, "delete", "pod", pod.name)
            return Cause(reason, f"refuses the node that answers: {words}", advice, delete)
        case causes.TOKEN_REFUSED:
            advice = (
                "Check that the operator runs, and that the token is projected for the nodes' audience. To see the log"
            )
            return Cause(reason, f"is refused by the nodes: {words}", advice, log)
        case causes.UNTRUSTED_CA:
            advice = "Give the sidecar the nodes' current CA, as `leaderlease help certificates` says. To see the log"
            return Cause(reason, f"cannot verify the node that answers: {words}", advice, log)
        case causes.DNS_FAILURE:
            advice = "Check that NetworkPolicies allow DNS, and correct dnsPolicy or dnsConfig in the pod template"
            return Cause(reason, f"cannot resolve the names of the nodes: {words}", advice, edit)
        case causes.CANNOT_CONNECT:
            advice = "Check the sidecar's endpoints, NetworkPolicies and the service mesh. To see the log"
            return Cause(reason, f"cannot connect to the nodes: {words}", advice, log)
    if (report.is_leader or NOT_DECLARED in report.reason) and _names_other_nodes(facts, pod):
        message = f"connects to the nodes of another quorum: {printable_line(pod.endpoints[0])}"
        advice = "Correct the annotation leaderlease.dev/quorum or the sidecar's --endpoints in the pod template"
        return Cause(causes.OTHER_CLUSTER, message, advice, edit)
    return None


def _names_other_nodes(facts: Facts, pod: PodFacts) -> bool:
    """Return whether a sidecar names none of the quorum's nodes.

    That alone is no mistake, because a Service leads to the same nodes under another name.
    """
    return (
        facts.spec is not None
        and bool(facts.endpoints and pod.endpoints)
        and set(facts.endpoints).isdisjoint(pod.endpoints)
    )
