"""When a sidecar reports leadership, and when it releases. ``machine.handle`` decides, and ``candidate`` acts."""
