"""The sidecar that runs alongside the application in a pod. This package imports neither click nor aiohttp."""
