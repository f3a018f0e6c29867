"""A broker for Celery that needs no server."""

from pathlib import Path


def write_celery_settings(project: Path) -> None:
    """Write a ``celeryconfig.py`` that keeps messages and results in folders of the project."""
    for name in ("queue", "control", "results"):
        (project / name).mkdir()
    settings = {
        "broker_url": "filesystem://",
        "broker_transport_options": {
            "data_folder_in": str(project / "queue"),
            "data_folder_out": str(project / "queue"),
            "control_folder": str(project / "control"),
        },
        "result_backend": f"file://{project / 'results'}",
    }
    (project / "celeryconfig.py").write_text("".join(f"{key} = {value!r}\n" for key, value in settings.items()))
