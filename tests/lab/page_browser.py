"""Drives the page of `mlops ui` in Chromium: `page_browser.py CHROMIUM`.

Each line of its input is a JSON list with a method of Tab and its arguments. It answers each with a line of JSON.
"""

import json
import sys
from pathlib import Path

from playwright.sync_api import sync_playwright

_ROWS = """rows => rows.map(row => Object.fromEntries([
    ["key", row.dataset.key], ...Array.from(row.cells, cell => [cell.dataset.title, cell.textContent])]))"""
_TIME_TO_LOAD = """new MutationObserver((_, observer) => {
    if (!document.querySelector("main[aria-busy=false]")) return;
    window.loadedAfter = performance.now();
    observer.disconnect();
}).observe(document, {subtree: true, childList: true, attributes: true})"""


class Tab:
    def __init__(self, browser):
        self._browser = browser
        self._page = None
        self._base = ""
        self._problems = []
        self._requests = []

    def open(self, url):
        """Opens an address in a new profile. That may be a file which leads to the page."""
        if self._page:
            self._page.context.close()
        self._page = self._browser.new_context(viewport={"width": 1440, "height": 1000}).new_page()
        self._page.set_default_timeout(60_000)
        self._page.add_init_script(_TIME_TO_LOAD)
        self._page.on("pageerror", lambda error: self._problems.append(error.stack))
        self._page.on("dialog", lambda dialog: (self._problems.append(dialog.message), dialog.dismiss()))
        self._page.on("console", self._note_message)
        self._page.on("request", lambda request: self._requests.append(request.url))
        self._page.goto(url)
        self._wait_until_loaded()
        self._base = self._page.url.partition("#")[0]
        return self._page.url

    def _note_message(self, message):
        if not message.text.startswith("Failed to load resource"):
            self._problems.append(message.text)

    def _wait_until_loaded(self):
        self._page.locator("main[aria-busy=false]").wait_for()

    def visit(self, path):
        """Loads a view as a bookmark does. Returns the seconds until all its parts were there."""
        self._page.goto("about:blank")
        self._page.goto(f"{self._base}#/{path}")
        self._wait_until_loaded()
        return self._page.evaluate("window.loadedAfter") / 1000

    def open_beside(self, url):
        """Opens an address in a second tab of this profile until that has loaded."""
        other = self._page.context.new_page()
        other.goto(url)
        other.locator("main[aria-busy=false]").wait_for()
        other.close()

    def resize(self, width):
        self._page.set_viewport_size({"width": width, "height": 1000})

    def evaluate(self, script):
        return self._page.evaluate(script)

    def screenshot(self, file):
        self._page.screenshot(path=file, full_page=True)

    def leave(self):
        self._page.goto("about:blank")

    def texts(self, selector):
        return self._page.locator(selector).all_text_contents()

    def wait_for(self, selector, text=""):
        self._page.locator(selector, has_text=text).first.wait_for()

    def wait_until_gone(self, selector):
        self._page.locator(selector).first.wait_for(state="detached")

    def rows(self, section):
        """Returns the texts of each row by the titles of the columns, and its `key`."""
        return self._page.locator(f"section[aria-label='{section}'] tbody tr").evaluate_all(_ROWS)

    def attribute(self, selector, name):
        return self._page.locator(selector).get_attribute(name)

    def click(self, role, name):
        self._page.get_by_role(role, name=name, exact=True).last.click()

    def focus(self, selector):
        self._page.locator(selector).first.focus()

    def press(self, *keys):
        for key in keys:
            self._page.keyboard.press(key)

    def download(self, path):
        """Returns the name and the text of a downloaded file."""
        with self._page.expect_download() as started:
            self.click("button", f"Download {path}")
        return [started.value.suggested_filename, Path(started.value.path()).read_text()]

    def requests_while(self, seconds, is_hidden):
        """Returns the addresses that the tab asks for in this time. A browser without windows hides no tab itself."""
        self._page.evaluate(
            "value => Object.defineProperty(document, 'hidden', {value, configurable: true})", is_hidden
        )
        self._page.wait_for_timeout(300)
        self._requests.clear()
        self._page.wait_for_timeout(seconds * 1000)
        return self._requests

    def problems(self):
        """Returns the errors of scripts, their alerts, and what the content security policy has refused."""
        return self._problems

    def all_text(self):
        return self._page.locator("body").inner_text(timeout=2000)[:3000]


def answer_to(tab, line):
    method, *arguments = json.loads(line)
    try:
        return {"result": getattr(tab, method)(*arguments)}
    except Exception as error:
        return {"error": str(error)}


with sync_playwright() as playwright:
    tab = Tab(playwright.chromium.launch(executable_path=sys.argv[1], args=["--no-proxy-server"]))
    for line in sys.stdin:
        sys.stdout.write(f"{json.dumps(answer_to(tab, line))}\n")
        sys.stdout.flush()
