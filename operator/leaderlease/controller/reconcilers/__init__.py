"""One reconciler for each resource. Each observes an object, plans the changes, and writes them in one pass."""
