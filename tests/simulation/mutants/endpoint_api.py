"""Mutants for the Lease endpoint's formats and routes. Each entry lists the fields of a ``Mutant``."""

from typing import Final

BODIES = "endpoint/api/test_bodies.py::test_"
ROUTES = "endpoint/api/test_routes.py::test_"
JSON = (f"{BODIES}l13_doubtful_json_is_refused",)
PROTOBUF = (f"{BODIES}l13_doubtful_protobuf_is_refused",)
SENDER = (f"{ROUTES}l14_foreign_sender_gets_403",)

ENDPOINT_API: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a vacant Lease was renewed just now", "L9", "lease_response",
     "renewed = now if record.holder else LONG_AGO", "renewed = now",
     (f"{ROUTES}l9_vacant_lease_has_every_field_and_expired_long_ago",)),
    ("leaseTransitions holds a truncated term", "L10", "lease_response",
     '"leaseTransitions": 0', '"leaseTransitions": record.term % (1 << 31)',
     (f"{ROUTES}l10_term_is_in_the_version_and_the_annotation_and_not_in_the_transitions",)),
    ("a bug in the election reaches the server", "L11", "LeaseApi.handle",
     "except Exception:", "except OSError:", (f"{ROUTES}l11_bug_is_logged_and_answered_with_409",)),
    ("a patch without a holder is a release", "L13", "_write",
     "fields.holder if is_patch else fields.holder or", "fields.holder or",
     (f"{BODIES}l13_absent_holder_is_empty_in_a_put_and_unknown_in_a_patch",)),
    ("a PUT without a spec is a release", "L13", "_write",
     "not is_patch and not fields.has_spec", "False", (f"{BODIES}l13_put_without_a_spec_is_not_a_release",)),
    ("a body may name another object", "L13", "_write", 'given not in ("", expected)', "False", JSON),
    ("a misspelled holder is a release", "L13", "_refuse_unknown", "if key not in known:", "if False:", JSON),
    ("a truncated protobuf field is read", "L13", "_split", "position + size > len(data)", "False", PROTOBUF),
    ("a later protobuf message replaces an earlier one", "L13", "_Message.__init__",
     "for part in parts", "for part in parts[-1:]", (f"{BODIES}l13_protobuf_fields_are_merged_replaced_and_skipped",)),
    ("a dry run is carried out", "L13", "read_write",
     '"dryRun" in request.query', "False", (f"{BODIES}l13_dry_run_is_refused",)),
    ("any Host may ask the endpoint", "L14", "check_sender", "host is not None", "False", SENDER),
    ("any Origin may ask the endpoint", "L14", "check_sender", "origin is not None", "False", SENDER),
    ("another site may ask the endpoint", "L14", "check_sender", "site is not None", "False", SENDER),
    ("a Lease with a longer name stays at the endpoint", "L17", "LeaseApi.serves",
     "path == self._path", "path.startswith(self._path)", (f"{ROUTES}l17_only_the_exact_path_stays_here",)),
)  # fmt: skip
