"""The proxy variables that some clusters give to every pod."""

from support.program import free_ports


def dead_proxy() -> dict[str, str]:
    """Return variables that send HTTP requests, also those for 127.0.0.1, to a local port on which nothing listens."""
    proxy = f"http://127.0.0.1:{free_ports(1)[0]}"
    return {"HTTP_PROXY": proxy, "http_proxy": proxy, "NO_PROXY": ".svc", "no_proxy": ".svc"}
