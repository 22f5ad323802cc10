"""The benchmarks' page publishes the settings with which Kafka and MirrorMaker are measured."""

import importlib

import harness


def test_page_lists_the_settings_of_kafka_and_mirrormaker(monkeypatch):
    monkeypatch.syspath_prepend(harness.ROOT / "tests/bench")
    monkeypatch.delenv("BENCH_WARM_UP_SECONDS", raising=False)
    rival = importlib.import_module("rival")
    page = (harness.ROOT / "src/guides/reference/benchmarks.md").read_text()
    blocks = [block.split() for block in page.split("```")[1::2]]
    assert [f"-Xmx{rival.HEAP}", *rival.JVM_FLAGS] in blocks
    for settings in (rival.KAFKA_SETTINGS, rival.MIRRORMAKER_SETTINGS):
        assert [f"{key}={value}" for key, value in settings.items()] in blocks
    prose = " ".join(page.split())
    assert f"less than {rival.QUIET_PERCENT} % of a core" in prose
    assert f"at most {rival.WARM_UP_SECONDS_PER_JVM} seconds for each JVM" in prose
