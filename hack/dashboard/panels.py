"""The three kinds of panel, and their colours.

Green means that something is known to be good, orange that it is at risk, and red that it is broken. Blue passes no
judgement. Gray means unknown or not in use.
"""

from collections.abc import Mapping, Sequence
from string import ascii_uppercase
from typing import Final, NamedTuple

from grafana_foundation_sdk.builders import common, dashboard, prometheus, stat, statetimeline, timeseries
from grafana_foundation_sdk.models import common as styles
from grafana_foundation_sdk.models import dashboard as models
from grafana_foundation_sdk.models.prometheus import QueryEditorMode

GREEN: Final = "green"
ORANGE: Final = "orange"
RED: Final = "red"
BLUE: Final = "blue"
GRAY: Final = "gray"
DATASOURCE: Final = styles.DataSourceRef(type_val="prometheus", uid="${datasource}")
NO_NODES: Final = "No data from the nodes"
HEIGHT: Final = 7

Panel = stat.Panel | statetimeline.Panel | timeseries.Panel


class Query(NamedTuple):
    """A PromQL expression, the name of its series, and their colour in a graph."""

    expression: str
    legend: str
    colour: str = BLUE


class State(NamedTuple):
    """A value that is shown as a text."""

    value: int
    text: str
    colour: str


def tiles(
    title: str,
    description: str,
    query: Query,
    *,
    states: Sequence[State],
    colours_from: Mapping[float, str],
    unit: str = "none",
    empty: str = NO_NODES,
) -> stat.Panel:
    """Return a panel with a coloured tile for the present value of each series.

    The query is an instant one. A range would go on showing the last value of a series that has ended.
    """
    no_data = models.DashboardSpecialValueMapOptions(
        match=models.SpecialValueMatch.NULL_AND_NAN, result=models.ValueMappingResult(text=empty, color=GRAY)
    )
    return (
        _described(stat.Panel(), title=title, description=description, unit=unit, empty=empty)
        .with_target(_target(query, "A").instant())
        .mappings([_texts(states), models.SpecialValueMap(no_data)])
        .thresholds(_thresholds(colours_from))
        .color_scheme(dashboard.FieldColor().mode(models.FieldColorModeId.THRESHOLDS))
        .reduce_options(common.ReduceDataOptions().calcs(["lastNotNull"]))
        .color_mode(styles.BigValueColorMode.BACKGROUND)
        .graph_mode(styles.BigValueGraphMode.NONE)
        .text_mode(styles.BigValueTextMode.VALUE_AND_NAME)
    )


def timeline(
    title: str, description: str, query: Query, *, states: Sequence[State], empty: str = NO_NODES
) -> statetimeline.Panel:
    """Return a panel with a bar for each series, which shows its states over time."""
    return (
        _described(statetimeline.Panel(), title=title, description=description, unit="none", empty=empty)
        .with_target(_target(query, "A").range())
        .mappings([_texts(states)])
        # With thresholds as its scheme, a timeline shows their ranges instead of the texts.
        .color_scheme(dashboard.FieldColor().mode(models.FieldColorModeId.FIXED).fixed_color(GRAY))
        .legend(_legend())
    )


def graph(
    title: str,
    description: str,
    *queries: Query,
    unit: str,
    limits: Mapping[float, str] | None = None,
    empty: str = NO_NODES,
) -> timeseries.Panel:
    """Return a graph, with a dashed line at each of ``limits``.

    Series have shades of their query's colour. Grafana's palette would draw the first in green, even if it is failures.
    """
    panel = (
        _described(timeseries.Panel(), title=title, description=description, unit=unit, empty=empty)
        .min(0)
        .legend(_legend())
        .tooltip(common.VizTooltipOptions().mode(styles.TooltipDisplayMode.MULTI).sort(styles.SortOrder.DESCENDING))
    )
    for name, query in zip(ascii_uppercase, queries, strict=False):
        shades = models.FieldColor(mode=models.FieldColorModeId.SHADES, fixed_color=query.colour)
        panel.with_target(_target(query, name).range())
        panel.override_by_query(name, [models.DynamicConfigValue(id_val="color", value=shades)])
    if limits:
        panel.thresholds(_thresholds(limits))
        panel.thresholds_style(common.GraphThresholdsStyleConfig().mode(styles.GraphThresholdsStyleMode.DASHED))
    return panel


def _described[AnyPanel: (stat.Panel, statetimeline.Panel, timeseries.Panel)](
    panel: AnyPanel, *, title: str, description: str, unit: str, empty: str
) -> AnyPanel:
    return panel.title(title).description(description).datasource(DATASOURCE).unit(unit).no_value(empty).height(HEIGHT)


def _target(query: Query, name: str) -> prometheus.Dataquery:
    return (
        prometheus.Dataquery()
        .ref_id(name)
        .datasource(DATASOURCE)
        .editor_mode(QueryEditorMode.CODE)
        .expr(query.expression)
        .legend_format(query.legend)
    )


def _texts(states: Sequence[State]) -> models.ValueMap:
    return models.ValueMap(
        {
            str(state.value): models.ValueMappingResult(text=state.text, color=state.colour, index=index)
            for index, state in enumerate(states)
        }
    )


def _thresholds(colours_from: Mapping[float, str]) -> dashboard.ThresholdsConfig:
    """Return the steps. Grafana uses the lowest one when there is no data, so that one is gray."""
    steps = [models.Threshold(value=value, color=colour) for value, colour in sorted(colours_from.items())]
    return (
        dashboard.ThresholdsConfig().mode(models.ThresholdsMode.ABSOLUTE).steps([models.Threshold(color=GRAY), *steps])
    )


def _legend() -> common.VizLegendOptions:
    return (
        common.VizLegendOptions()
        .show_legend(True)
        .display_mode(styles.LegendDisplayMode.LIST)
        .placement(styles.LegendPlacement.BOTTOM)
    )
