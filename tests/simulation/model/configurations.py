"""The TLC configurations: their constants, the rule that each disables, and the expected violation.

Time is measured in Tick steps. With ``Skew = 1`` and ``Margin = 2``, both an acceptor's timer and a holder's lease
validity last ``duration - 1`` ticks.
"""

from typing import NamedTuple

from support.tlc import Configuration

RULES = {
    "time, renewals, restarts": Configuration("B12", 2, steps="tick restart renew", holders="1 2"),
    "all that one holder may meet": Configuration("B12", 2, steps="tick restart repeat renew release"),
    "a longer lease, renewed": Configuration("B12", 2, 3, steps="tick renew"),
    "five members": Configuration("B12", 2, steps="tick restart", old="a1 a2 a3 a4 a5"),
    "evidence, four ballots": Configuration("B1212", 4),
    "phase 1 in advance": Configuration("B102", 3),
    "release": Configuration("B123", 3, steps="release", clients="1 2 3"),
    "handover": Configuration("B112", 3, steps="handover renew"),
    "next ballot": Configuration("B1N", 2, steps="tick release"),
    "next ballot, repeated Accepts": Configuration("B1N", 2, steps="tick repeat release"),
    "next ballot, a rival below it": Configuration("B12F", 3, steps="restart release", clients="1 2 3"),
    "next ballot, a rival above it": Configuration("B1N2", 3, steps="release", clients="1 2 3"),
    "next ballot, the holder moves": Configuration("B11F", 3, steps="release"),
    "next ballot, of a second holder": Configuration("B12N", 3, steps="release", clients="1 2 3", holders="1 2"),
    "next ballot, twice in a row": Configuration("B1NN", 3, steps="release", clients="1 2 3", holders="1 2"),
    "next ballot, three to one": Configuration("B1N2", 3, steps="release", clients="1 2 3", new="a1"),
    "never, vacated": Configuration("B112", 3, steps="restart vacate", never="1 2"),
    "three to one": Configuration("B12", 2, new="a1"),
    "three to one, renewed": Configuration("B12", 2, steps="tick renew", new="a1"),
    "one to three": Configuration("B12", 2, steps="tick", old="a1", new="a1 a2 a3"),
    "one of three replaced": Configuration("B12", 2, new="a1 a2 a4"),
    "two changes, renewed": Configuration("B12", 2, steps="tick renew", old="a1", mid="a2", new="a3"),
    "three to one to three": Configuration("B12", 2, mid="a1", new="a1 a4 a5"),
    "late pages": Configuration("B12", 2, steps="tick page interrupt", old="a1", new="a1 a2", floor=1),
    "times in late pages": Configuration("B12", 2, steps="tick renew page", old="a1", new="a2"),
    "times from an open member": Configuration("B12", 2, steps="tick page", old="a1", new="a2 a3 a4"),
    "a holder's next ballot, copied": Configuration("B112", 3, new="a1"),
    "a late grant, two changes": Configuration("B122", 3, steps="renew", mid="a1 a2 a3", new="a4", is_superseded=True),
    "a late grant, three to five": Configuration("B1212", 4, steps="renew", new="a1 a2 a3 a4 a5", is_superseded=True),
    "a chosen value is learned": Configuration("B12", 2, steps="tick renew learn"),
    "learned, three to one": Configuration("B12", 2, steps="tick learn", new="a1"),
    "a permanent lock is learned": Configuration("B112", 3, steps="vacate learn", never="1 2"),
    "compaction, one member": Configuration("B12", 2, steps="tick renew restart", old="a1", new="a1", floor=1),
    "compaction, three to one": Configuration("B12", 2, steps="tick renew", new="a1", floor=2),
    "compaction, interrupted": Configuration("B12", 2, steps="tick interrupt", new="a1 a2 a3", floor=2),
    "a drop is lost": Configuration("B12", 2, steps="tick renew restart undrop", old="a1", new="a1", floor=1),
    "drops are lost, one to three": Configuration("B12", 2, steps="tick undrop", old="a1", new="a1 a2 a3", floor=2),
}
"""Each check is exhaustive: it covers all states that its constants allow, with no depth limit."""

SMALL = Configuration("B12", 2)
TIMED = Configuration("B12", 2, steps="tick")
RENEWED = Configuration("B12", 2, 3, steps="tick renew")
FOUR = Configuration("B1212", 4)
SHRINKS = Configuration("B12", 2, new="a1")
REPLACED = Configuration("B12", 2, old="a1", new="a2")
COMPACTED = Configuration("B12", 2, steps="tick", old="a1", new="a1", floor=1)

MUTANTS = {
    "noguard": ("R1", "the guard in Prepare", TIMED, "Belief"),
    "seenpromise": ("R1", "evidence is what was accepted, not what was promised", FOUR, "Belief"),
    "seenlower": ("R1", "evidence lies above the accepted ballot", FOUR, "Belief"),
    "seensame": ("R1", "evidence is of another nonce", FOUR, "Belief"),
    "renewnopromise": ("R2", "a renewal needs an unbroken promise", RENEWED, "Belief"),
    "anyrun": ("S2", "only the holder's own next ballot interrupts no renewal", RENEWED, "Belief"),
    "renewvolatile": ("R2", "a renewal needs the durable value", Configuration("B12", 2, steps="tick restart renew"),
                      "Belief"),
    "twovalues": ("R3", "one value for a ballot", TIMED, "Agreement"),
    "noraise": ("R4", "Accept raises the promise", Configuration("B121", 3), "Belief"),
    "amnesia": ("R4, R8, R9", "what is acknowledged is on the disk", Configuration("B12", 2, steps="restart"),
                "Belief"),
    "notfresh": ("R5", "timers are armed after a restart", Configuration("B12", 2, steps="restart"), "Belief"),
    "volpromise": ("R5", "promises are durable", Configuration("B12", 2, steps="tick restart"),
                   "Belief"),
    "fromreply": ("R6", "validity counts from the own send", Configuration("B12", 2, 3, steps="tick"), "Belief"),
    "byarrival": ("R6", "quorums are counted by member", SMALL, "Belief"),
    "mixatt": ("R6", "acknowledgements are counted for each attempt", RENEWED, "Belief"),
    "resurrect": ("R6", "what ended stays ended", Configuration("B11", 2, 3, steps="tick", clients="1"), "Continuity"),
    "nomargin": ("section 4", "the holder's margin", TIMED, "Belief"),
    "name": ("R7", "holders are compared by nonce", SMALL, "Belief"),
    "anyvalue": ("R7", "the highest ballot decides", TIMED, "Agreement"),
    "sameterm": ("R7", "a new holder has a new term", TIMED, "Agreement"),
    "tombstone": ("R7", "a tombstone keeps the term", Configuration("B112", 3, steps="vacate"), "Agreement"),
    "letgolast": ("section 5", "a holder stops believing before it says so",
                  Configuration("B12", 2, steps="release"), "Belief"),
    "inherit": ("S3", "nobody inherits the lease of a holder that may be alive",
                Configuration("B112", 3, steps="handover"), "Belief"),
    "releaseany": ("section 3", "a release is for exactly one value",
                   Configuration("B123", 3, steps="release", clients="1 2 3"), "Belief"),
    "nextexpired": ("S15", "an expiry does not free the next ballot",
                    Configuration("B1N", 2, steps="tick renew release"), "Belief"),
    "nextanyrelease": ("S15", "only the release of the ballot that brought it does",
                       Configuration("B12N", 3, steps="release", clients="1 2 3"), "Belief"),
    "nexttwice": ("S15", "it proposes once", Configuration("B1N", 2, steps="release", clients="1 2 3"), "Agreement"),
    "nextignored": ("S15", "a member that only accepts has not promised",
                    Configuration("B12F", 3, steps="release", clients="1 2 3"), "Belief"),
    "nextvolatile": ("S15, R5", "its promise is below the ceiling", RULES["next ballot, a rival below it"], "Belief"),
    "closedvotes": ("K2", "a closed member does not answer", REPLACED, "Belief"),
    "nocopy": ("K3", "a new member copies before it votes", REPLACED, "Belief"),
    "stayers": ("K3", "a member of both sets copies, too", SHRINKS, "Belief"),
    "copyone": ("K3", "it copies from a majority", SHRINKS, "Belief"),
    "copyearly": ("K3", "its sources are closed", REPLACED, "Belief"),
    "unopened": ("K3", "its sources were open in the previous epoch",
                 Configuration("B12", 2, old="a1", mid="a2", new="a3"), "Belief"),
    "notimercopy": ("K4", "a copied value gets a timer", REPLACED, "Belief"),
    "staytimer": ("K4", "so does a value that the member had",
                  Configuration("B12", 2, steps="tick renew", new="a1"), "Belief"),
    "timeearly": ("F10", "the time is taken after closing",
                  Configuration("B12", 2, steps="tick renew page", old="a1", new="a2"), "Belief"),
    "timeone": ("F10", "it is the longest of a majority", SHRINKS, "Belief"),
    "timebest": ("F10", "the holder's earlier ballots count, too", RULES["a holder's next ballot, copied"], "Belief"),
    "timeopen": ("F10", "an open source passes its time on", Configuration("B12", 2, old="a1", new="a2 a3 a4"),
                 "Belief"),
    "wholetimer": ("F10", "no timer starts again", COMPACTED, "OnTime"),
    "learnlowers": ("R5", "the promise stays", Configuration("B123", 3, steps="tick learn", clients="1 2 3"), "Belief"),
    "learnrenews": ("R5", "a repaired value is not renewed", Configuration("B12", 2, 3, steps="tick renew learn"),
                    "Belief"),
    "confirmold": ("K5, S14", "a late grant of an earlier epoch needs a new ballot",
                   RULES["a late grant, two changes"], "Belief"),
    "seenold": ("K5, R1", "evidence is of the current epoch", RULES["a late grant, three to five"], "Belief"),
    "flatballots": ("K6", "ballots are ordered by epoch first",
                    Configuration("B123", 3, clients="1 2 3", never="1", new="a1 a2 a3"), "Belief"),
    "epochblind": ("R8, K7", "messages count in their own epoch", SHRINKS, "Belief"),
    "dropany": ("K9", "only a vacant register is dropped", COMPACTED, "Belief"),
    "dropbest": ("K9", "it is vacant at every source",
                 Configuration("B12", 2, steps="tick renew", new="a1", floor=2), "Belief"),
    "dropabove": ("K9", "its term is not above the floor",
                  Configuration("B123", 3, steps="tick", clients="1 2 3", old="a1", new="a1", floor=1), "Agreement"),
    "droptouched": ("K9", "it has no promise of the new epoch", COMPACTED, "Belief"),
    "undropforgets": ("K9, R5", "a promise outlasts a drop that is lost",
                      Configuration("B123", 3, steps="tick undrop", clients="1 2 3", old="a1", new="a1", floor=1),
                      "Belief"),
    "nofloor": ("K9", "new terms are above the floor", COMPACTED, "Agreement"),
    "noseen": ("R1", "evidence lifts a guard that guards nothing",
               Configuration("B123", 3, never="1 2", clients="1 2 3", is_liveness=True), "temporal"),
}  # fmt: skip
"""Maps each switch in Lease.tla to (rule, disabled clause, configuration, expected violation)."""

SPARE = {
    "seenabove": ("R1", "evidence lies below the asking ballot", FOUR),
    "learnany": ("R5", "only a chosen value is stored below a promise",
                 Configuration("B123", 3, steps="learn", clients="1 2 3")),
    "keepprom": ("K5", "promises of earlier epochs are forgotten", SHRINKS),
    "droplive": ("K9", "no renewal has started its timer again", RULES["compaction, one member"]),
    "droprestarted": ("K9", "a restart ends the compaction", RULES["compaction, one member"]),
    "replacenever": ("section 4", "a half-finished lease without an end is completed for whom it names",
                     Configuration("B112", 3, steps="restart vacate", never="1 2")),
}  # fmt: skip
"""Switches for clauses that safety does not need, mapped to (rule, disabled clause, configuration).

These clauses exist for other reasons:

- seenabove: a node that presents a higher ballot has already lost, so the promise would be useless.
- learnany: a read would count such a value as chosen, and the model has no reads.
- keepprom: holders would need a new ballot after each membership change.
- droplive: the lease was vacant at a majority, so such a renewal could only start a belief, which K5 rules out.
- droprestarted: a member keeps only in memory which registers were vacant at every source.
- replacenever: the requester of a permanent lock may be waiting, so a lost message must not lose the lock.

These clauses have no switch:

- R1, the guard applies only to Prepare, and a peek is a hint: a second guard in Accept only adds delay (H15), and a
  peek changes no state. Directed tests cover both.
- R2, the duration is durable, and a node that lacks the value gets the full Accept: durations are constant in the
  model.
- R3, incarnations are durable, and jumps of more than 2^32 are rejected: ``twovalues`` removes what the first protects.
  The second limits the damage that a lying member can do.
- R4, replies are sent in order, and a failed batch never replies: steps are atomic in the model, and ``amnesia`` covers
  a reply without its record.
- R5, clock readings are never stored: the model has only the remaining time of each timer.
- R7, only a compaction deletes registers: ``dropany`` and ``nofloor`` show the effect of a plain deletion.
- R8, an unknown disk does not vote: covered by ``amnesia``.
- K1, each epoch has one member set, and K8, a removed member stays out: the sets are constants in the model.
- S15, the next ballot is void in another epoch: it is a ballot like any other there, so ``epochblind`` covers it.
- R9, a failed fsync is not retried: ``amnesia`` covers the possible effect.
"""

LIVENESS = {
    "a timed lease runs out": Configuration("B112", 3, steps="tick restart", is_liveness=True),
    "half-finished leases without an end": Configuration(
        "B123", 3, never="1 2", clients="1 2 3", is_liveness=True
    ),
}  # fmt: skip


LARGE = {
    "a holder's next ballot, renewed": Configuration("B112", 3, steps="tick renew"),
    "handover, both renew": Configuration("B112", 3, steps="handover renew", holders="1 2"),
    "all of time": Configuration("B12", 2, steps="tick restart repeat renew release", holders="1 2"),
    "next ballot, renewed": Configuration("B1N", 2, steps="tick renew release"),
    "three ballots in time": Configuration("B112", 3, steps="tick restart"),
    "one of three replaced, renewed": Configuration("B12", 2, steps="tick renew", new="a1 a2 a4"),
    "a longer lease, late pages": Configuration("B12", 2, 3, steps="tick renew page", old="a1", new="a2"),
    "three to five": Configuration("B12", 2, new="a1 a2 a3 a4 a5"),
    "two replacements": Configuration("B12", 2, mid="a1 a2 a4", new="a1 a4 a5"),
    "compaction, renewed": Configuration("B12", 2, steps="tick renew interrupt", new="a1 a2 a3", floor=2),
    "drops are lost, renewed": Configuration("B12", 2, steps="tick renew undrop", old="a1", new="a1 a2 a3", floor=2),
    "compaction, released": Configuration("B123", 3, steps="release", clients="1 2 3", new="a1", floor=2),
    "compaction of a permanent lock": Configuration("B112", 3, steps="vacate", never="1 2", new="a1 a2 a3", floor=2),
}
"""Checks that take minutes to hours on an idle machine."""


class Check(NamedTuple):
    """A TLC run, defined by a configuration and an optional rule to disable."""

    configuration: Configuration
    mutant: str = ""


CHECKS = {
    **{name: Check(configuration) for name, configuration in {**RULES, **LIVENESS}.items()},
    **{name: Check(configuration, name) for name, (_, _, configuration, _) in MUTANTS.items()},
    **{name: Check(configuration, name) for name, (_, _, configuration) in SPARE.items()},
}
