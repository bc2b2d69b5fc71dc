"""Opens MLflow's page in Chromium, without and with the login of a grant: `ml_browser.py CHROMIUM SCREENSHOT`."""

import os
import sys

from playwright.sync_api import sync_playwright

url = os.environ["MLFLOW_TRACKING_URI"]
login = {"username": os.environ["MLFLOW_TRACKING_USERNAME"], "password": os.environ["MLFLOW_TRACKING_PASSWORD"]}
with sync_playwright() as playwright:
    browser = playwright.chromium.launch(executable_path=sys.argv[1], args=["--no-proxy-server"])
    assert browser.new_context(ignore_https_errors=True).request.get(url).status == 401
    size = {"width": 1200, "height": 480}
    page = browser.new_context(ignore_https_errors=True, http_credentials=login, viewport=size).new_page()
    page.set_default_timeout(90_000)
    # The page gets its runs by a POST, which MLflow refuses from an origin that it does not know.
    page.goto(f"{url}/#/experiments/1/runs")
    for name in ("linear", "box-cox"):
        page.get_by_text(name, exact=True).first.wait_for()
    page.screenshot(path=sys.argv[2])
