"""The operator's Kubernetes API client, watches, object cache and work queue."""
