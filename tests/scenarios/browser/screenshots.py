"""Takes the screenshots of the documentation; see docs/images/renew.sh.

    screenshots.py URL TOKEN FOLDER
"""

import sys
import time

from browser import Browser

url, token, folder = sys.argv[1:]

# The graphs get a point every 15 seconds.
time.sleep(60)
for name, dark, route, shown in [
    ("ui", False, "#/", "td .chart"),
    ("ui-dark", True, "#/service/shop/files", ".details dd"),
]:
    with Browser(1280, 640, dark, options=["--ignore-certificate-errors"]) as page:
        page.open(f"{url}/ui#token={token}")
        page.wait("!!document.querySelector('td .chart')", 30)
        page.evaluate(f"location.hash = '{route}'")
        page.wait(f"!!document.querySelector('{shown}')")
        page.screenshot(f"{folder}/{name}.png")
