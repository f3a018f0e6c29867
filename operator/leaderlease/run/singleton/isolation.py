"""Keeps the settings of the program's image away from our copy of Python, and ours away from the program."""

import os


def program_environment() -> dict[str, str]:
    """Return the environment with which this process was started. Call this before :func:`ignore_image`.

    Python changes only ``LC_CTYPE``. The rest does not come from ``/proc``, where glibc splits ``GLIBC_TUNABLES``.
    """
    environment = {name: value for name, value in os.environ.items() if name != "LC_CTYPE"}
    with open("/proc/self/environ", "rb") as file:
        for entry in file.read().split(b"\0"):
            if entry.startswith(b"LC_CTYPE="):
                environment["LC_CTYPE"] = os.fsdecode(entry.partition(b"=")[2])
    return environment


def ignore_openssl_configuration() -> None:
    """Do the part of :func:`ignore_image` that TLS needs. The rest would add a tenth to the CPU time of a probe."""
    os.environ["OPENSSL_CONF"] = os.devnull


def ignore_image() -> None:
    """Ignore the image's OpenSSL configuration, time zones and name service modules. Call this before using any.

    The modules that the image configures were built for its own libraries, and its time zones may be years old.
    """
    import ctypes

    ignore_openssl_configuration()
    os.environ["PYTHONTZPATH"] = ""
    configure = ctypes.CDLL(None)["__nss_configure_lookup"]
    configure(b"hosts", b"files dns")
    configure(b"passwd", b"files")
