"""scripts/site.sh builds a site that can be searched, and fails if a page is broken."""

import shutil
import subprocess

import harness
import pytest
from harness.commands import browser

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


def build(output, root=harness.ROOT):
    return subprocess.run([root / "scripts/site.sh", output], capture_output=True, text=True)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    output = tmp_path_factory.mktemp("site")
    done = build(output)
    assert done.returncode == 0, done.stderr
    return output


def test_first_search_result_has_the_pasted_message(site):
    message = "nothing is mirrored yet"
    with browser.chromium() as chromium:
        page = chromium.new_page()
        page.set_default_timeout(120_000)
        page.goto(f"{site.as_uri()}/index.html?search=my-own-name: {message}")
        page.locator("#mdbook-searchresults a").first.click()
        page.wait_for_url(lambda url: "index.html" not in url)
        assert message in page.inner_text("main").lower()


@pytest.mark.usefixtures("site")
@pytest.mark.parametrize("text", ["[a](planted.md)", "[a](#planted)", "Use <planted> there."])
def test_broken_link_or_hidden_text_fails_the_build(tmp_path, text):
    shutil.copytree(harness.ROOT / "scripts", tmp_path / "scripts")
    (tmp_path / "src/guides").mkdir(parents=True)
    (tmp_path / "src/additions").mkdir()
    for shared in ("target", "src/additions/console"):
        (tmp_path / shared).symlink_to(harness.ROOT / shared)
    (tmp_path / "src/guides/SUMMARY.md").write_text("- [Page](page.md)\n")
    (tmp_path / "src/guides/page.md").write_text(f"# Page\n\n{text}\n")
    done = build(tmp_path / "site", tmp_path)
    assert done.returncode != 0 and "planted" in done.stderr.replace(str(tmp_path), "")


def test_directory_with_other_files_is_not_emptied(tmp_path):
    (tmp_path / "notes.txt").touch()
    assert "contains other files" in build(tmp_path).stderr
    assert (tmp_path / "notes.txt").exists()
