"""Puts the variables and the rows together."""

from itertools import count

from grafana_foundation_sdk.builders.dashboard import Dashboard, DatasourceVariable, QueryVariable, Row
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models.dashboard import DashboardCursorSync, VariableOption, VariableRefresh, VariableSort

from dashboard.panels import DATASOURCE
from dashboard.rows import ROWS

COLUMNS = 24


def _variable(name: str, series: str) -> QueryVariable:
    """Return a variable that offers the values of the label ``name`` in ``series``."""
    query = f"label_values({series}, {name})"
    return (
        QueryVariable(name)
        .label(name.capitalize())
        .datasource(DATASOURCE)
        .definition(query)
        .query({"query": query, "refId": "StandardVariableQuery", "qryType": 1})
        .refresh(VariableRefresh.ON_TIME_RANGE_CHANGED)
        .sort(VariableSort.ALPHABETICAL_ASC)
        .multi(True)
        .include_all(True)
        .all_value(".*")
        .current(VariableOption(selected=True, text=["All"], value=["$__all"]))
    )


def render() -> str:
    """Return the dashboard as JSON. Users' links contain its UID and the names of its variables."""
    board = (
        Dashboard("LeaderLease")
        .uid("leaderlease")
        .description("Whether every lease has a leader, and how close each quorum is to losing its majority.")
        .tags(["leaderlease"])
        .timezone("")
        .time("now-3h", "now")
        .refresh("30s")
        .tooltip(DashboardCursorSync.CROSSHAIR)
        .with_variable(DatasourceVariable("datasource").label("Data source").type("prometheus"))
        .with_variable(_variable("quorum", "leaderlease_quorum_available"))
        # Unlike has_leader, this metric also has a series for each set.
        .with_variable(_variable("namespace", "leaderlease_candidates_waiting"))
        .with_variable(_variable("lease", 'leaderlease_candidates_waiting{namespace=~"$namespace"}'))
    )
    ids = count(1)
    for title, lines in ROWS.items():
        board.with_row(Row(title).id(next(ids)))
        for line in lines:
            for panel in line:
                board.with_panel(panel.id(next(ids)).span(COLUMNS // len(line)))
    return JSONEncoder(indent=2, sort_keys=True).encode(board.build()) + "\n"
