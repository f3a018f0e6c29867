"""The answer of ``why``. The names of these attributes are the keys of its JSON output."""

import msgspec

from leaderlease.wire.session.queries import LastHeld


class Leader(msgspec.Struct, frozen=True):
    """The holder of a lease. It has no nonce, so anybody may see it."""

    name: str
    pod_uid: str = ""


class Candidate(msgspec.Struct, frozen=True):
    """A process or pod that competes for the lease, or is meant to.

    Attributes:
        reason: ``Held`` for the holder, ``Waiting`` if the candidate lacks nothing, and otherwise a cause.
        message: What the candidate lacks.
    """

    name: str
    reason: str
    message: str


class Term(msgspec.Struct, frozen=True):
    """One term of a lease. Times are on the wall clock in milliseconds, and None if they are unknown.

    Attributes:
        ended_by: ``released``, ``transferred``, ``expired``, ``revoked`` or ``unknown``. Empty for the current term.
        leaderless_ms: The time without a leader before this term. After an expiry, it counts from the last renewal.
            None if the API server may have elected a leader meanwhile.
        renewed_at_ms: The last renewal of a term that has expired. Nobody has led since then.
    """

    term: int
    holder: str
    acquired_at_ms: int | None = None
    ended_at_ms: int | None = None
    ended_by: str = ""
    leaderless_ms: int | None = None
    renewed_at_ms: int | None = None


class Job(msgspec.Struct, frozen=True, kw_only=True):
    """The latest period in which a scheduled job has started. Times are on the wall clock in milliseconds.

    Attributes:
        result: ``Succeeded`` or ``Failed``. Without a result, ``Running`` while the lease is held, else ``Unfinished``.
        starts: How often the job has started in that period. None once there is a result.
        succeeded_at_ms: The latest success in any period, or None if there was none.
        ran_at: The identity of the caller that has recorded the result, or else the latest start.
    """

    period_start_ms: int
    result: str
    starts: int | None
    succeeded_at_ms: int | None
    ran_at: str
    is_ahead: bool = False
    """Whether that period lies in the future, so that the calls of all periods before it are skipped."""
    failed_at_ms: int | None = None
    """When the run of that period has failed. None for another result, or if the nodes have not recorded the time."""


class AddedJob(msgspec.Struct, frozen=True, kw_only=True):
    """A scheduled job that a caller has asked for, and that has never started.

    Attributes:
        added_by: The identity of its first caller.
        since_ms: The time from which its ticks count, by that caller's clock. None if the nodes do not report it.
    """

    added_by: str
    since_ms: int | None


class JobListing(msgspec.Struct, frozen=True):
    """The jobs below a prefix, by name and in order. ``note`` says why they are missing or may be out of date."""

    jobs: dict[str, Job] = {}
    note: str = ""
    added: dict[str, AddedJob] = {}

    @property
    def if_known(self) -> dict[str, Job] | None:
        """The jobs, or None if they could not be listed, so that no program takes that for an empty list."""
        return None if self.note and not self.jobs else self.jobs


class Explanation(msgspec.Struct, frozen=True, kw_only=True):
    """Who holds a lease, or why nobody does.

    Attributes:
        reason: ``Held``, ``Healthy`` for a set, ``JobSucceeded``, or the cause that must be removed first.
        advice: What to do next. It ends with ``command``, if there is one.
        command: The next command to run, quoted for a POSIX shell. May be empty.
        holder: The current leader, or None if nobody is known to lead.
        term: The latest known term, or 0.
        transitions: The recent terms, newest first.
        notes: Facts that could not be read, and why.
        job: None unless a scheduled job with this name is known to have started.
        jobs: The jobs of a set of keys, by name. None for other leases, or if they could not be listed.
        added_jobs: The job with this name, or the jobs of this set, that have never started.
        last_held: While there is no majority, the last holder that a node knows.
        is_connected, disconnected_ms: For a permanent lock, whether a node has a session of its holder, and for how
            long none has had one. Each is None if it is unknown.
    """

    name: str
    reason: str
    message: str
    advice: str = ""
    command: str = ""
    holder: Leader | None = None
    term: int = 0
    candidates: tuple[Candidate, ...] = ()
    transitions: tuple[Term, ...] = ()
    notes: tuple[str, ...] = ()
    job: Job | None = None
    jobs: dict[str, Job] | None = None
    added_jobs: dict[str, AddedJob] = {}
    last_held: LastHeld | None = None
    is_connected: bool | None = None
    disconnected_ms: int | None = None
