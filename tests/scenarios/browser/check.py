"""Checks that the web UI shows where the shop is, and survives its manager.

    check.py URL TOKEN PID      PID is the agent that serves URL; it is killed
"""

import os
import signal
import sys

from browser import Browser

url, token, manager = sys.argv[1:]
WEB = """document.querySelector('a[data-service="shop/web"]')?.closest('tr')"""
FILES = """document.querySelector('a[data-service="shop/files"]')?.closest('tr')"""

with Browser(options=["--ignore-certificate-errors"]) as page:
    page.open(f"{url}/ui#token={token}")
    link = page.wait(f"{WEB}?.querySelector('.address a')?.href", 30)
    assert link == "http://shop.localhost/", link
    assert "busybox:1.35" in page.evaluate(f"{WEB}.textContent")
    assert "8080:80" in page.evaluate(f"{FILES}.querySelector('.address').textContent")

    page.evaluate(f"{FILES}.click()")
    details = page.wait("document.querySelector('.details')?.textContent")
    for expected in ["busybox:1.35", "http://shop.localhost/files", "8080:80", "shop_uploads:/srv", " ago"]:
        assert expected in details, f"{expected} is missing: {details}"
    assert not page.problems(), page.problems()

    # The page needs a ticket to log in at another manager.
    page.wait("performance.getEntriesByType('resource').some(({ name }) => name.endsWith('/ui/ticket'))")
    os.kill(int(manager), signal.SIGKILL)
    page.wait(f"location.origin !== '{url}' && !!document.querySelector('.actions button')", 30)

    page.open(link)
    page.wait("document.title === 'The shop'")
