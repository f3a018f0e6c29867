"""The scenarios for the state space search. Each defines an initial setup and a set of possible actions."""

from typing import Final

from simulation.starts.search import Scenario

AGAIN, OLD, RESTORED = "founded again", "old majority", "restored majority"
GROWN: Final = "found a 0, join bc, add b, add c"

SCENARIOS: Final = {
    "grown": Scenario(
        GROWN,
        "wipe a, start a, stop bc, start bc, cut a bcde, heal, remove a, add a, found a 1, found a 0, wait",
        short=4, full=7, harms=(AGAIN, OLD),
    ),
    "moved": Scenario(
        "found abc 0, join d",
        "add d, remove a, remove bc, wipe a, stop d, start abcd, found abc 0, cut a bcde, heal, found a 1, wait",
        short=3, full=6, harms=(AGAIN, OLD),
    ),
    "eras": Scenario(
        "found abc 0",
        "stop ab, start ab, wipe c, found cde 1, found cde 0, found abc 1, found abc 0, found c/abc 1, cut ab cde, "
        "cut a c, heal, wait",
        short=3, full=5, harms=(AGAIN, OLD),
    ),
    "later": Scenario(
        "found abc 0, stop ab, found cde 1, wait",
        "start ab, stop cde, start cde, remove c, wipe c, start c, remove d, found d 0, found abc 2, cut ab cde, heal, "
        "wait",
        short=3, full=5, harms=(OLD,),
    ),
    "restore": Scenario(
        "found abc 0, snapshot",
        "restore a, restore b, restore c, start ab, start c, stop c, add a, cut ab c, heal, found abc 1, wait",
        short=3, full=6, harms=(RESTORED,),
    ),
    "locks": Scenario(
        "found abc 0",
        "lock, wipe bc, wipe a, found abc 1, found abc 2, wait, confirm, confirm bare",
        short=4, full=9, harms=(AGAIN, "forgotten lock", "leftover flag"),
    ),
    "races": Scenario(
        "found abc 0, lock, stop ab, found cde 1",
        "wait, stop c, start c, wipe d, start d, start ab, found c/abc 0, cut c de",
        short=1, full=3, harms=(OLD,), has_races=True,
    ),
    "known-clusters": Scenario(
        f"configure abcde known-clusters, {GROWN}",
        "wipe a, wipe bc, start a, start bc, stop bc, found abc 0, found abc 1, found a 0, cut a bcde, heal, wait",
        short=3, full=6,
    ),
    "damaged": Scenario(
        "found abc 0, lock",
        "damage a, damage b, start ab, stop c, start c, add a, cut a c, heal, found abc 1, found abc 0, wait",
        short=3, full=6,
    ),
    "without-join": Scenario(
        "configure abcde no-join, found abc 0, snapshot",
        "wipe a, restore a, damage a, start ab, stop ab, remove a, found cde 1, found abc 0, cut ab cde, heal, wait",
        short=3, full=5, harms=(OLD,),
    ),
    "learner": Scenario(
        "found abc 0, lock, declare, join d",
        "stop d, start d, wipe abc, found abc 0, found abc 1, found dab 1, found d 0, add d, cut d abc, heal, wait",
        short=3, full=6, harms=(AGAIN, "forgotten lock"),
    ),
    "without-bootstrap": Scenario(
        "join bc/abc, found a/abc 0",
        "wipe a, wipe bc, start a, start bc, stop a, found a/abc 1, join bc/abc 1, cut a bc, heal, wait, timeout",
        short=3, full=6, harms=(AGAIN,),
    ),
    "supervisor": Scenario(
        "found abc 0, wipe c",
        "join c/cd 1, found d/cd 1, found c/cd 1, cut ab cd, heal, wait, timeout",
        short=5, full=8, harms=(OLD,),
    ),
    "grants": Scenario(
        "found abc 0",
        "lease, configure a long-grant, found a/abc 1, found bc/abc 1, wipe bc, stop a, start a, wait",
        short=5, full=8,
    ),
    "declarations": Scenario(
        "found abc 0, declare",
        "declare, declare nothing, stop a, stop c, start ac, wipe b, found abc 1, found bcd 1, found abc 2, wait",
        short=3, full=6,
    ),
    "chart": Scenario(
        "install abc",
        "uninstall, install abc, install dec, wipe ab, wipe c, start abcde, stop ab, cut ab cdeok, heal, give-up, "
        "forget, wait",
        short=3, full=6, harms=(AGAIN, OLD),
    ),
    "chart-later": Scenario(
        "install abc, wipe ab, start ab, give-up, wait",
        "uninstall, install abc, wipe ab, wipe c, start abc, give-up, give-up restored, forget, wait",
        short=3, full=5, harms=(AGAIN,),
    ),
    "chart-races": Scenario(
        "uninstall",
        "install abc, uninstall, wipe a, wipe abc, start abc, give-up, wait",
        short=1, full=3, has_races=True,
    ),
    "chart-in-the-dark": Scenario(
        "install abc",
        "cut abc o, heal, give-up, lease, damage a, wipe c, add c, wipe abc, start abc, uninstall, install abc, wait",
        short=3, full=6,
    ),
    "chart-locks": Scenario(
        "install abc, wipe ab, start ab, give-up, wait",
        "confirm, confirm bare, lock, wipe ab, start abc, give-up, give-up restored, uninstall, install abc, wait",
        short=3, full=6,
    ),
}  # fmt: skip
