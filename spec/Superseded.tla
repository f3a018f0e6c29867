------------------------------ MODULE Superseded ------------------------------
(* K5 needs more members, epochs and ballots than a search from Init can cover. *)
(* So a script of the model's own steps leads to the state in which it matters, *)
(* and everything that can follow with one renewal is checked.                  *)
(*                                                                              *)
(* Client 1 was granted the lease and has not read that.  Its timers have ended,*)
(* a majority has promised ballot 2, and only W has the value of client 2.  The *)
(* other members open the next epoch without it, and forget those promises.     *)
EXTENDS MC
VARIABLE at

X == CHOOSE a \in Old : TRUE
Y == CHOOSE a \in Old \ {X} : TRUE
W == CHOOSE a \in Old \ {X, Y} : TRUE
Opens(a, b) == Open(a, 2) /\ ab'[a] = b
Accepts(a, b) == Accept(a) /\ ab'[a] = b

\* If the quorum grows to five, a majority without W then accepts a new ballot for client 1, which V misses.
\* Its timers end, and a renewal under the old ballot starts them again at X, Y and V.
Added == MembersOf(2) \ Old
Z == CHOOSE a \in Added : TRUE
V == CHOOSE a \in Added \ {Z} : TRUE
Length == IF Added = {} THEN 16 ELSE 30

Script ==
    CASE at = 1 -> Promise(X, 1) [] at = 2 -> Promise(Y, 1) [] at = 3 -> Propose(1)
      [] at = 4 -> Accepts(X, 1) [] at = 5 -> Accepts(Y, 1) [] at = 6 -> Pass(1)
      [] at = 7 -> Promise(Y, 2) [] at = 8 -> Promise(W, 2) [] at = 9 -> Propose(2) [] at = 10 -> Accepts(W, 2)
      [] at = 11 -> Close(X) [] at = 12 -> Close(Y) [] at = 13 -> Close(W)
      [] at = 14 -> Opens(W, 2) [] at = 15 -> Opens(X, 1) [] at = 16 -> Opens(Y, 1)
      [] at = 17 -> Opens(Z, 1) [] at = 18 -> Opens(V, 1)
      [] at = 19 -> Promise(X, 3) [] at = 20 -> Promise(Y, 3) [] at = 21 -> Promise(Z, 3) [] at = 22 -> Propose(3)
      [] at = 23 -> Accepts(X, 3) [] at = 24 -> Accepts(Y, 3) [] at = 25 -> Accepts(Z, 3) [] at = 26 -> Pass(1)
      [] at = 27 -> SendRenew(1) /\ \E m \in ren' : m.b = 1
      [] at = 28 -> Renew(X) [] at = 29 -> Renew(Y) [] at = 30 -> Renew(V)

SupersededNext == IF at <= Length THEN Script /\ at' = at + 1 ELSE Next /\ Cardinality(ren') <= 1 /\ UNCHANGED at
SupersededSpec == Init /\ at = 1 /\ [][SupersededNext]_<<vars, at>>
===============================================================================
