"""Quorum membership changes, and replication of Paxos registers between members.

A change, in order: a learner follows the members (``copying``, answered by ``source``). ``changes`` checks the request
and proposes the next configuration. Each member closes its epoch, copies, and opens the next one (``epochs``). After a
compaction, ``compaction`` drops the vacant leases. Within an epoch, ``catchup`` and ``read_repair`` fill gaps.

A copy omits the leases that ``core/vacant.py`` has left on disk. If the sums then differ, ``completion`` has
``comparisons`` read the buckets. ``differences`` does the same between voting members.
"""
