"""Mutants for the injection of the Lease endpoint. Each entry lists the fields of a ``Mutant``."""

from typing import Final

TEST = "controller/injection/test_endpoint.py::test_"
REDIRECTS = (f"{TEST}l15_program_finds_the_endpoint_where_it_expects_the_api_server",)
DEFEATS = (f"{TEST}l15_pod_that_would_defeat_pass_through_is_refused",)
OBSTACLES = "controller/injection/test_obstacles.py::test_l15_"

ENDPOINT_INJECTION: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("an injected endpoint accepts a health check", "L7", "_check_kind", "key not in _OF_ENDPOINT", "False",
     (f"{TEST}l7_parameter_that_an_endpoint_cannot_obey_is_refused",)),
    ("an injected endpoint gets two leases", "L7", "read_parameters", "len(found.leases) > 1", "False",
     (f"{TEST}l7_endpoint_for_a_second_lease_is_refused",)),
    ("an ordinary sidecar is injected for a lease that replaces", "L7", "_check_replaces",
     "serves == replaces", "serves in (replaces, '')",
     ("controller/injection/test_targets.py::test_l7_pod_must_serve_the_lease_that_its_leaderlease_replaces",)),
    ("injection leaves the program at the API server", "L15", "redirect", "[*address, *(", "[*(", REDIRECTS),
    ("injection drops the program's service account", "L15", "redirect",
     "mount if one is account else one for one in _mounts(container)",
     "one for one in _mounts(container) if one is not account", REDIRECTS),
    ("an injected pod may name the API server itself", "L15", "redirect",
     "_check(container, account)", "pass", DEFEATS),
    ("a rollout goes on with a duration that is too short", "L15", "why_too_short", "asked_s is None or", "True or",
     (f"{OBSTACLES}pod_that_could_not_lead_is_refused_with_the_remedy",)),
    ("a replacement pod is refused beside a seal", "L15", "obstacle", "found.lease.sealed_by is not None", "False",
     (f"{OBSTACLES}no_pod_is_refused_while_the_lease_is_sealed",)),
    ("the limit of ordinary sidecars starves an injected endpoint", "L19", "_endpoint_defaults",
     "own.keys() & found.keys()", "()",
     (f"{TEST}l19_defaults_for_ordinary_sidecars_do_not_starve_or_refuse_an_endpoint",)),
    ("an injected endpoint claims without a seal", "L21", "_arguments", '"--sealed", ', "",
     (f"{TEST}l21_injected_endpoint_claims_only_while_sealed_and_releases_on_exit",)),
)  # fmt: skip
