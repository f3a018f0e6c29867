"""The Kubernetes operator, which declares leases to the quorum and mirrors election results to Kubernetes objects.

Start with ``reconcile`` in ``reconcilers/lease.py``. A change passes through these modules:

1. ``handlers.py`` gets it from kopf, or ``connections/watcher.py`` from a quorum.
2. ``wiring.py``, which builds all parts, and ``kube/cache.py`` queue the keys of the objects that it concerns.
3. ``workers.py`` passes each key to one of the ``reconcilers``.
4. ``leases/observe.py`` gathers the facts. ``leases/plan.py`` and ``leases/status.py`` turn them into ``actions``.
5. ``writer.py`` decides when each action is tried, and remembers its failure. ``apply.py`` sends it.
"""
