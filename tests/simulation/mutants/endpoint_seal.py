"""Mutants for the operator's side of migration and rollback (L7, L20 to L24).

Each entry lists the fields of a ``Mutant``.
"""

from typing import Final

STEPS = "controller/seals/test_steps.py::test_"
OBJECTS = "controller/seals/test_objects.py::test_"
EXPLORED = "controller/seals/test_interleavings.py::test_l22_l23_two_operators_never_let_both_sides_elect"
ORIGIN = "controller/seals/test_origin.py::test_l21_"

_ENDPOINT_SEAL: Final = (
    ("a holder with an endpoint is asked to step down", "L7", "_decide", " and not seen.spec.replaces", "",
     f"{OBJECTS}l7_holder_with_an_endpoint_is_not_asked_to_step_down"),
    ("a seal keeps the owner of the Lease", "L20", "sealing_patch", '"ownerReferences": None',
     '"ownerReferences": found["metadata"].get("ownerReferences", [])',
     f"{OBJECTS}l20_seal_has_every_field_and_neither_owner_nor_marks_of_a_mirror"),
    ("an ordinary declaration opens", "L21", "_redeclare", "_opened(view) if _is_open(declared, view) else view.wanted",
     "_opened(view)", EXPLORED),
    ("an ordinary declaration closes", "L21", "_redeclare",
     "_opened(view) if _is_open(declared, view) else view.wanted", "view.wanted",
     f"{STEPS}l21_ordinary_change_neither_opens_nor_closes"),
    ("a generation of another era is replaced", "L21", "declare_at_origin", "not origin or origin_of(client) != origin",
     "False", f"{ORIGIN}generation_from_another_origin_is_not_replaced"),
    ("a declaration moves to another connection", "L21", "declare_at_origin", "is_repeatable=False",
     "is_repeatable=True", f"{ORIGIN}declaration_is_not_repeated_on_the_next_connection"),
    ("In does not wait for the holder", "L22", "LeaseRecord.is_free",
     "not self.holder or self.quiet_s >= self.duration_s", "True", EXPLORED),
    ("In does not wait for a holder that has released", "L22", "_wait_for_former_holder", "Pause(STOPPING_S)",
     "Pause(0.0)", EXPLORED),
    ("In opens without the policy", "L22", "_verify_lease", "if is_enforced", "if True",
     f"{STEPS}l22_declaration_stays_closed_after_a_failed_step"),
    ("In opens after the Lease has changed", "L22", "_open_declaration", "found.version != lease.version or ", "",
     f"{STEPS}l22_declaration_stays_closed_after_a_failed_step"),
    ("a terminating pod keeps the seal", "L22", "endpoints_of", "pod.is_terminating or ", "",
     f"{OBJECTS}l22_which_pods_have_the_endpoint"),
    ("Out does not close", "L23", "_close_for_out", "unsealing_spec(view.wanted)", "_opened(view)", EXPLORED),
    ("Out unseals without winning", "L23", "_remove_seal", "if has_won", "if True", EXPLORED),
    ("Out trusts the cache", "L23", "_begin_out", "if has_endpoint", "if False",
     f"{STEPS}l23_outage_or_stale_cache_closes_nothing"),
    ("the finalizer goes while the Lease is sealed", "L23", "_after_failure", " and is_unsealed", "",
     f"{STEPS}l23_finalizer_is_removed_only_from_an_unsealed_lease"),
    ("a deleted LeaderLease stops working at once", "L23", "is_gone", " and not is_kept", "",
     f"{OBJECTS}l23_deleted_leaderlease_works_while_it_has_replaces_and_the_finalizer"),
    ("a Lease in any namespace is sealed", "L24", "why_refused", "if not view.is_allowed:", "if False:",
     f"{STEPS}l24_refused_lease_is_not_written"),
    ("the mirror of another LeaderLease is sealed", "L24", "why_refused",
     'if lease.mirrored_by not in ("", view.name):', "if False:", f"{STEPS}l24_refused_lease_is_not_written"),
    ("the seal of another LeaderLease is taken", "L24", "why_refused", "lease.sealed_by is not None", "False",
     f"{STEPS}l24_refused_lease_is_not_written"),
    ("a seal with a holder counts as intact", "L24", "_is_intact", " and not lease.holder", "",
     f"{STEPS}l24_broken_seal_is_restored_at_once"),
    ("a mirror is written beside replaces", "L24", "plan_writes",
     "seen.is_quorum_available and not seen.spec.replaces", "seen.is_quorum_available",
     f"{OBJECTS}l24_reconciler_writes_neither_mirror_nor_declaration"),
    ("a Lease with a program's election counts as a mirror", "L24", "mirrored_by", " and not is_election(lease)", "",
     f"{OBJECTS}l24_lease_is_a_mirror_only_until_a_program_renews_it"),
)  # fmt: skip

ENDPOINT_SEAL: Final = tuple((*fields, (test,)) for *fields, test in _ENDPOINT_SEAL)
