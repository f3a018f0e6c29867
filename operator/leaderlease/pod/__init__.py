"""What the sidecar and the Lease endpoint share: the client, the state directory, tasks and metrics."""
