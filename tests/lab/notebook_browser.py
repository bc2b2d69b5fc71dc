"""Runs a cell in a new notebook in Chromium, and saves it: `notebook_browser.py CHROMIUM URL CODE OUTPUT`."""

import sys

from playwright.sync_api import sync_playwright

chromium, url, code, output = sys.argv[1:]
with sync_playwright() as playwright:
    page = playwright.chromium.launch(executable_path=chromium, args=["--no-proxy-server"]).new_page()
    page.set_default_timeout(180_000)
    page.goto(url)
    page.locator(".jp-LauncherCard[data-category=Notebook]").first.click()
    page.get_by_text("| Idle").wait_for()
    page.locator(".jp-Notebook .cm-content").first.fill(code)
    page.keyboard.press("Shift+Enter")
    page.locator(".jp-OutputArea").get_by_text(output).wait_for()
    with page.expect_response(lambda answer: answer.request.method == "PUT" and ".ipynb" in answer.url):
        page.keyboard.press("Control+s")
