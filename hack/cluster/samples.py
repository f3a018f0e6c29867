"""Images of sample programs.

Three know nothing of elections: a static one, one on glibc, and one on musl. Another image has two that use the Go
library. None has Python, time zones or a certificate.
"""

import re
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from cluster import images, programs
from cluster.shell import INSTALL_TIMEOUT_S, run

SOURCES: Final = Path(__file__).with_name("sample_programs")
GO_LIBRARY: Final = Path(__file__).parents[2] / "clients" / "go"
GO_EXAMPLE: Final = Path(__file__).parents[2] / "examples" / "go"
LEDGER: Final = "localhost/ledger:1"
TALLY: Final = "localhost/tally:1"
REDIS: Final = "docker.io/library/redis:8"
"""The name in examples/singleton.yaml. The image has this distribution's Redis, whatever its version."""
CALLERS: Final = "localhost/callers:1"
"""Has ``/app``, which is examples/go/app.go, and ``/billing``."""
GCC: Final = 16


def archives() -> list[Path]:
    """Return the files with the images. Each is built again when its source or this module changes."""
    callers = [SOURCES / "billing.go", *_module(GO_EXAMPLE), *_module(GO_LIBRARY)]
    return [
        _archive(LEDGER, _fill_ledger, "--user=1000", sources=[SOURCES / "ledger.go"]),
        _archive(TALLY, _fill_tally, "--user=1000", sources=[SOURCES / "tally.c"]),
        _archive(REDIS, _fill_redis, "--workingdir=/data", "--env=PATH=/usr/local/bin:/bin", sources=[]),
        _archive(CALLERS, _fill_callers, "--user=1000", sources=callers),
    ]


def _module(folder: Path) -> list[Path]:
    return [folder / "go.mod", *sorted(folder.glob("*.go"))]


def _archive(name: str, fill: Callable[[Path], None], *settings: str, sources: Sequence[Path]) -> Path:
    def make(folder: Path) -> None:
        (folder / "root").mkdir(parents=True)
        fill(folder / "root")
        images.from_folder(folder / "root", name, *settings)
        images.save(name, folder / "image.tar")

    texts = [path.read_text() for path in (Path(__file__), *sources)]
    return programs.cached(f"images/{Path(name).name.partition(':')[0]}", texts, make) / "image.tar"


def _fill_ledger(root: Path) -> None:
    _build_go(SOURCES / "ledger.go", root, cwd=SOURCES)


def _fill_callers(root: Path) -> None:
    for source in (GO_EXAMPLE / "app.go", SOURCES / "billing.go"):
        _build_go(source, root, cwd=GO_EXAMPLE)  # Its go.mod names the library of this checkout.


def _build_go(source: Path, root: Path, *, cwd: Path) -> None:
    build = ("env", "CGO_ENABLED=0", "go", "build", "-ldflags=-s", "-o", root / source.stem, source)
    run(*build, cwd=cwd, timeout_s=INSTALL_TIMEOUT_S)


def _fill_tally(root: Path) -> None:
    musl = programs.from_debian("musl", "musl", "musl-dev").parent
    (headers,) = musl.glob("include/*-linux-musl")
    libraries = musl / "lib" / headers.name
    loader = f"/lib/ld-musl-{headers.name.partition('-')[0]}.so.1"
    # Some releases of the package have the library below /lib, others below /usr/lib.
    library = next(path for path in musl.parent.rglob("libc.so") if not path.is_symlink())
    _copy(library, root, loader)
    run(
        *(_gcc(), "-std=c23", "-Wall", "-Wextra", "-Werror", "-O2", "-fPIE", "-pie", "-o", root / "tally"),
        *("-nostdinc", "-isystem", headers, "-nostdlib", f"-Wl,--dynamic-linker={loader}"),
        *(libraries / "Scrt1.o", libraries / "crti.o", SOURCES / "tally.c", libraries / "crtn.o"),
        *(f"-L{library.parent}", "-lc"),
    )


def _gcc() -> str | Path:
    if shutil.which("gcc") and int(run("gcc", "-dumpversion").partition(".")[0]) >= GCC:
        return "gcc"
    return programs.from_conda(f"gcc-{GCC}", f"gcc={GCC}") / "bin" / "gcc"


def _fill_redis(root: Path) -> None:
    programs.install_system_packages({"redis-cli": "redis-tools"})
    # Debian's server is a link to redis-check-rdb. Its own package would start a service.
    places = {
        "redis-check-rdb": "/usr/local/bin/redis-server",
        "redis-cli": "/usr/local/bin/redis-cli",
        "sh": "/bin/sh",
    }
    for name, place in places.items():
        program = Path(shutil.which(name) or name)
        _copy(program, root, place)
        for arrow, library in re.findall(r"(=> )?(/\S+) \(0x", run("ldd", program)):
            _copy(Path(library), root, f"/usr/lib/{Path(library).name}" if arrow else library)
    (root / "data").mkdir()
    (root / "data").chmod(0o777)


def _copy(source: Path, root: Path, place: str) -> None:
    target = root / place.removeprefix("/")
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(source, target)
