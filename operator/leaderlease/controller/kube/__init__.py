"""Access to Kubernetes: requests, watches, the cache and the work queue."""
