"""The process's limit of open files."""

import resource


def raise_limit(wanted: int) -> int:
    """Raise the soft limit to ``wanted``, and return that, or the hard limit if it is lower. Never lower a limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    reachable = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    if soft != resource.RLIM_INFINITY and soft < reachable:
        resource.setrlimit(resource.RLIMIT_NOFILE, (reachable, hard))
    return reachable
