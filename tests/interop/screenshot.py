"""Saves pictures of a mirror and of the Actors view from `heliograph demo --console`, each after a
minute, so that its charts are full. scripts/screenshot.sh runs this."""

import re
import sys
import tempfile
from pathlib import Path

import harness
from harness.commands import browser

BYTES_MAX = 200_000


def destination_console(demo):
    """Its address, once the demo has printed it."""
    found = re.search(r"destination +(http://\S+)", demo.log.read_text())
    return found and found[1]


def play(page):
    def click(name):
        page.get_by_role("button", name=name, exact=True).click()

    def kill_leader(node):
        actors = page.get_by_role("region", name=f"Node {node}").get_by_role("treeitem")
        actors.filter(has_text=re.compile("partition/[^_].*leader")).first.click()
        click("Kill")

    page.wait_for_timeout(14_000)
    kill_leader(1)
    page.wait_for_timeout(8_000)
    click("Crash: Node 3")
    page.wait_for_timeout(12_000)
    click("Start: Node 3")
    page.wait_for_timeout(18_000)
    kill_leader(2)
    page.wait_for_timeout(1_500)
    for _ in range(page.get_by_role("button", name="Dismiss").count()):
        page.get_by_role("button", name="Dismiss").first.click()
    page.mouse.move(0, 0)


def save(page, picture):
    image = page.screenshot()
    if len(image) > BYTES_MAX:
        sys.exit(f"{picture} would have {len(image)} bytes, more than {BYTES_MAX}")
    picture.write_bytes(image)
    print(f"{picture}: {len(image)} bytes")


def main(pictures):
    with tempfile.TemporaryDirectory() as directory:
        command = [harness.heliograph_binary(), "demo", "--console"]
        demo = harness.Process(command, Path(directory) / "output")
        try:
            address = harness.eventually(lambda: destination_console(demo), 60, "the demo")
            with browser.chromium() as chromium:
                page = chromium.new_page(viewport={"width": 1280, "height": 574})
                # The first copy would dwarf the rest of the chart.
                page.wait_for_timeout(15_000)
                page.goto(f"{address}#/mirrors")
                page.get_by_role("link", name="Details").click()
                page.mouse.move(0, 0)
                page.wait_for_timeout(56_000)
                save(page, pictures / "mirror.png")
                page.set_viewport_size({"width": 1280, "height": 800})
                page.goto(f"{address}#/actors")
                page.reload()
                play(page)
                save(page, pictures / "console.png")
        finally:
            demo.stop()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
