"""Turns the report or the log of a sidecar into a cause.

Only codes decide: the ``cause`` of a report, and the ``event`` and ``cause`` of a log record. Texts are quoted.
Sidecars do not report through the nodes, because those that matter cannot reach them.
"""

import re
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.base.log_fields import LogEvent
from leaderlease.base.parsing.values import printable_line
from leaderlease.conventions.endpoint import is_kubernetes_lease
from leaderlease.conventions.sidecar import shortened_reason
from leaderlease.diagnosis import causes, commands
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.facts import (
    EndpointReport,
    Facts,
    LogRecord,
    PodFacts,
    RefusalReport,
    RefusedWrite,
    SidecarReport,
)
from leaderlease.diagnosis.locked_out import REMEDIES

REPORT_BYTES_MAX: Final = 128 << 10
"""Enough for the owners of 256 shards, with the longest names of pods."""
UNHEALTHY: Final = "unhealthy"
SILENT: Final = "silent"
FORMER: Final = "former leader"
"""States that no sidecar reports: its host does not answer, or its log shows that its last term has ended."""
OTHER_LEASES_MAX: Final = 8

_LOG_LINE: Final = re.compile(
    r"\S+ \S+ [A-Z] (?P<logger>leaderlease[.\w]*): (?P<msg>.*?)(?: \[(?P<codes>event=\w+(?: \w+=[-\w./]+)*)\])?"
)


def parse_report(body: bytes, *, is_shards: bool = False) -> SidecarReport | None:
    """Return the report in a response to ``GET /v1/leases/NAME``, or None if it is not a sidecar's.

    With ``is_shards``, it is the response to ``GET /v1/shards/NAME``, which has a cause but no state.
    """
    try:
        report = msgspec.json.decode(body[:REPORT_BYTES_MAX], type=SidecarReport)
    except ValueError, RecursionError:
        return None
    if is_shards and report.cause is not None:
        report = replace(report, state="waiting")
    if not report.state:
        return None
    endpoint = report.endpoint
    if endpoint is not None:
        refusal, write = endpoint.refusal, endpoint.refused_write
        endpoint = replace(
            endpoint,
            refusal=refusal and replace(refusal, code=_line(refusal.code), message=_line(refusal.message)),
            refused_write=write and replace(write, request=_line(write.request)),
            other_leases=tuple(filter(is_kubernetes_lease, endpoint.other_leases[:OTHER_LEASES_MAX])),
        )
    return replace(report, state=_line(report.state), reason=_line(report.reason), endpoint=endpoint)


def _line(text: str) -> str:
    return printable_line(shortened_reason(text))


def report_in_log(log: str, name: str) -> SidecarReport:
    """Return the state of the lease ``name`` that the end of a sidecar's log shows. The log may be text or JSON."""
    records = [replace(record, msg=_line(record.msg)) for record in map(_parse_line, log.splitlines())]
    report = SidecarReport(cause="")
    endpoint = EndpointReport()
    troubles: dict[tuple[str, str], tuple[str, str]] = {}
    for record in (one for one in records if one.event and one.lease in ("", name)):
        detail = record.msg.removeprefix(f"{name}: ").split(": ", 1)[-1]
        endpoint = _endpoint_after(endpoint, record, detail)
        match record.event:
            case LogEvent.ELECTED:
                report = SidecarReport("leading", is_leader=True, term=record.term, cause="")
            case LogEvent.TERM_ENDED:
                report = SidecarReport(FORMER, cause="")
            case LogEvent.REQUEST_REFUSED | LogEvent.WRITE_ACCEPTED:
                report = replace(report, cause=record.cause)
            case LogEvent.HEALTH_CHANGED | LogEvent.QUORUM_CHANGED | LogEvent.IDLE:
                # A health check is about the pod, and a library's call about one lease. Neither replaces the other.
                scope = record.lease if record.event == LogEvent.HEALTH_CHANGED else ""
                troubles[record.event, scope] = (record.cause, detail)
    if any(one.logger.startswith("leaderlease.endpoint") for one in records):
        report = replace(report, endpoint=endpoint)
    health = LogEvent.HEALTH_CHANGED
    for event, scope in ((LogEvent.IDLE, ""), (health, ""), (health, name), (LogEvent.QUORUM_CHANGED, "")):
        cause, reason = troubles.get((event, scope), ("", ""))
        if cause and not report.is_leader:
            state = UNHEALTHY if event is LogEvent.HEALTH_CHANGED else report.state
            return replace(report, state=state, reason=reason, cause=cause)
    return report


def _endpoint_after(report: EndpointReport, record: LogRecord, detail: str) -> EndpointReport:
    """Return what an endpoint knows about its program after one of its log records."""
    match record.event:
        case LogEvent.REQUEST_REFUSED:
            code, least_s = _line(record.refusal), record.least_duration_s
            return replace(report, refusal=RefusalReport(code, detail, field=record.field, least_duration_s=least_s))
        case LogEvent.WRITE_REFUSED:
            return replace(report, refused_write=RefusedWrite(detail))
        case LogEvent.WRITE_ACCEPTED:
            return replace(report, refusal=None, requests=1)
        case LogEvent.FIRST_REQUEST | LogEvent.ELECTED:
            return replace(report, requests=1)
        case LogEvent.OTHER_LEASE if is_kubernetes_lease(detail):
            return replace(report, other_leases=(*report.other_leases, detail)[-OTHER_LEASES_MAX:])
    return report


def _parse_line(line: str) -> LogRecord:
    try:
        if not (found := _LOG_LINE.fullmatch(line)):
            return msgspec.json.decode(line, type=LogRecord)
        codes = dict(pair.split("=") for pair in (found["codes"] or "").split())
        return msgspec.convert(codes | found.groupdict(), LogRecord, strict=False)
    except ValueError, RecursionError:
        return LogRecord()


def sidecar_cause(facts: Facts, pod: PodFacts, report: SidecarReport) -> Cause | None:
    """Return what keeps a sidecar from competing, or None if its report shows no obstacle."""
    reason, words = report.cause or "", report.reason
    log = commands.sidecar_log(facts, pod.name)
    describe = commands.kubectl(facts, "describe", "pod", pod.name)
    edit = commands.edit_template(facts, pod)
    match reason:
        case causes.HEALTH_CHECK_FAILING:
            advice = (
                "Repair the application, or correct its annotation leaderlease.dev/health-*, if any. To see the pod"
            )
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
        case causes.CERTIFICATE_REFUSED:
            return Cause(reason, f"is refused by the nodes: {words}", f"{REMEDIES[reason]}. To see the log", log)
        case causes.UNTRUSTED_CA:
            advice = f"{REMEDIES[reason]}. To see the log"
            return Cause(reason, f"cannot verify the node that answers: {words}", advice, log)
        case causes.DNS_FAILURE:
            advice = "Check that NetworkPolicies allow DNS, and correct dnsPolicy or dnsConfig in the pod template"
            return Cause(reason, f"cannot resolve the names of the nodes: {words}", advice, edit)
        case causes.CANNOT_CONNECT | causes.WAITING_FOR_ERA | causes.DISKS_LOST:
            advice = "Check the sidecar's endpoints, NetworkPolicies and the service mesh. To see the log"
            return Cause(causes.CANNOT_CONNECT, f"cannot connect to the nodes: {words}", advice, log)
    if (report.is_leader or reason == causes.NOT_DECLARED) and _names_other_nodes(facts, pod):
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
