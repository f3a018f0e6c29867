"""Mutants for a new holder's first lease renewal (S14). Each entry lists the fields of a ``Mutant``."""

from typing import Final

TESTS = ("client/core/test_first_renewal.py",)

FIRST_RENEWAL: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("work starts under an overdue grant", "S14", "Campaign.granted", "is_first and self._is_overdue(now)", "False",
     TESTS),
    ("every overdue grant is confirmed again", "S14", "Campaign.granted", "is_first and self._is_overdue(now)",
     "self._is_overdue(now)", TESTS),
    ("an unused grant is confirmed by a new ballot", "S14", "Campaign.message", "else self.unused_term", "else 0",
     TESTS),
    ("the end of an unused term ends the campaign", "S14", "Campaign.refused", " or self.unused_term != 0", "", TESTS),
    ("a request to step down from an unused term is lost", "S14", "Campaign.asked_to_step_down",
     "(self.unused_term, successor)", "None", TESTS),
    ("a request to step down from an unused term ends the next one", "S14", "Campaign.granted",
     " and self.early_step_down[0] == self.term", "", TESTS),
    ("the first renewal waits for the next period", "S14", "KeepAlives.renew_from", "min(self._sent, basis)",
     "self._sent", TESTS),
)  # fmt: skip
