"""When a sidecar reports leadership, and when it releases. Pure: ``machine.step`` decides, and ``candidate`` acts."""
