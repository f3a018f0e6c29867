"""The view "How Paxos decides" in Chromium, against the page's real server."""

from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, Route, expect

from support.browser import NARROW, assert_accessible, assert_fits
from support.program import free_ports
from support.ui import Ui

pytestmark = pytest.mark.slow


def open_scene(page: Page, ui: Ui, scene: str, upcoming: str) -> None:
    page.goto(f"{ui.url}#/paxos")
    expect(narration(page)).to_contain_text("to begin")
    page.get_by_label("Scene", exact=True).select_option(scene)
    expect(narration(page)).to_contain_text(f"Next: {upcoming}")


def narration(page: Page) -> Locator:
    return page.locator(".scenes [aria-live]")


def button(page: Page, name: str) -> Locator:
    return page.get_by_role("button", name=name, exact=True)


def card(page: Page, name: str) -> Locator:
    return page.get_by_role("group", name=name, exact=True)


def tab_to(page: Page, target: Locator, key: str = "Tab") -> None:
    for _ in range(page.locator("a, button, select, [tabindex]").count()):
        if target.evaluate("element => element === document.activeElement"):
            return
        page.keyboard.press(key)
    raise AssertionError(f"the keyboard does not reach {target}")


def press(page: Page, *keys: str, step: int) -> None:
    """Press keys without waiting between them, and wait until this step is shown."""
    for key in keys:
        page.keyboard.press(key)
    expect(narration(page)).to_contain_text(f"Step {step},")


def test_reader_steps_drops_crashes_and_asks_by_keyboard(page: Page, lone_ui: Ui) -> None:
    open_scene(page, lone_ui, "promise", "Alice asks node 3")
    tab_to(page, button(page, "Next step"))
    press(page, "Enter", "Enter", "Enter", "Enter", step=4)
    expect(button(page, "Next step")).to_be_focused()

    tab_to(page, button(page, "Drop “accept 13: Alice, term 1” from node 3 to node 1"))
    press(page, "Enter", step=5)
    expect(narration(page)).to_contain_text("The network lost")
    expect(button(page, "Drop “accept 13: Alice, term 1” from node 3 to node 2")).to_be_focused()

    tab_to(page, button(page, "Crash node 2"), "Shift+Tab")
    press(page, "Space", "ArrowRight", step=7)
    expect(button(page, "Restart node 2")).to_be_focused()
    expect(card(page, "Node 1")).to_contain_text("no value")
    expect(card(page, "Node 3")).to_contain_text("✓ Alice, term 1")

    tab_to(page, button(page, "Ask as Bob"), "Shift+Tab")
    press(page, "Enter", "ArrowRight", "ArrowRight", step=10)
    expect(card(page, "Alice")).to_contain_text("Holds term 1, until 2.94 s")
    assert_accessible(page)
    assert page.evaluate("document.documentElement.scrollHeight <= innerHeight")

    press(page, "ArrowRight", "ArrowRight", step=12)
    expect(card(page, "Bob")).to_contain_text("denied: Alice has it")
    press(page, "ArrowLeft", "ArrowLeft", "ArrowLeft", step=9)
    expect(card(page, "Alice")).to_contain_text("Holds nothing")


def test_fast_presses_stop_at_the_end_of_the_scene_and_time_ends_the_lease(page: Page, lone_ui: Ui) -> None:
    open_scene(page, lone_ui, "promise", "Alice asks node 3")
    button(page, "Next step").focus()
    press(page, *["ArrowRight"] * 12, step=7)
    for _ in range(3):
        button(page, "Let 1 s pass").click()
    expect(narration(page)).to_contain_text("Step 10,")
    expect(card(page, "Alice")).to_contain_text("term 1 expired")
    button(page, "Start over").click()
    expect(narration(page)).to_contain_text("to begin")


def test_play_takes_steps_until_it_is_paused(page: Page, lone_ui: Ui) -> None:
    open_scene(page, lone_ui, "promise", "Alice asks node 3")
    page.clock.install(time=0)
    page.clock.pause_at(3_600)
    button(page, "Play").click()
    expect(narration(page)).to_contain_text("Step 1,")
    page.clock.fast_forward(60_000)
    expect(narration(page)).to_contain_text("Step 2,")
    button(page, "Pause").click()
    page.clock.fast_forward(60_000)
    button(page, "Let 1 s pass").click()
    expect(narration(page)).to_contain_text("Step 3, by you")


def test_late_response_does_not_replace_the_scene_that_was_opened_since(page: Page, lone_ui: Ui) -> None:
    open_scene(page, lone_ui, "promise", "Alice asks node 3")
    held: list[Route] = []
    page.route("**/play?scene=promise&inputs=next", lambda route: held.append(route))
    with page.expect_request("**/play?scene=promise&inputs=next"):
        button(page, "Next step").click()
    button(page, "Next step").click()
    button(page, "Next scene").click()
    expect(narration(page)).to_contain_text("Next: nodes 2 and 3 crash")
    held[0].continue_()
    button(page, "Next step").click()
    expect(narration(page)).to_contain_text("Step 1, at 0 sNodes 2 and 3 crashed")
    expect(page.locator(".scenes [role=alert]")).to_be_empty()


def test_step_without_a_server_is_reported_and_can_be_repeated(page: Page, tmp_path: Path) -> None:
    with Ui(tmp_path, [f"127.0.0.1:{free_ports(1)[0]}"]) as ui:
        open_scene(page, ui, "promise", "Alice asks node 3")
        page.route("**/play?*", lambda route: route.abort("connectionrefused"), times=1)
        button(page, "Next step").click()
        expect(page.locator(".scenes [role=alert]")).to_contain_text("does not answer")
        expect(narration(page)).to_contain_text("to begin")
        button(page, "Try again").click()
        expect(narration(page)).to_contain_text("Step 1,")
        expect(page.locator(".scenes [role=alert]")).to_be_empty()
        expect(button(page, "Next step")).to_be_focused()
        ui.stop()
        ui.start()
        button(page, "Next step").click()
        expect(page.locator(".scenes [role=alert]")).to_contain_text("open the whole address")


def test_narrow_window_shows_everything_and_reduced_motion_stops_the_arrows(page: Page, lone_ui: Ui) -> None:
    page.set_viewport_size(NARROW)
    page.emulate_media(reduced_motion="reduce")
    open_scene(page, lone_ui, "half-finished-lock", "Dave asks node 1")
    button(page, "Next step").focus()
    press(page, "Enter", "Enter", "Enter", step=3)
    assert page.evaluate("document.querySelector('.scenes').getAnimations({subtree: true}).length") == 0
    assert_fits(page)
    assert_accessible(page)
