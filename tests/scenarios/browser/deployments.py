"""Checks the views of a source that has deployed one commit, and failed to build the next.

    deployments.py URL TOKEN COMMIT
"""

import sys

from browser import Browser

url, token, commit = sys.argv[1:]


def shows(page, selector, *texts):
    for text in texts:
        page.wait(f"document.querySelector('{selector}')?.textContent.includes('{text}')", 30)


def press(page, label):
    button = f"[...document.querySelectorAll('button')].find((it) => it.textContent === '{label}')"
    page.wait(f"!!{button}")
    page.evaluate(f"{button}.click()")


with Browser(options=["--ignore-certificate-errors"]) as page:
    page.open(f"{url}/ui#token={token}")
    shows(page, "#alerts", "Source app cannot deploy")
    shows(page, "#sources", "git://127.0.0.1/app.git", commit, "failed")
    press(page, "Log…")
    shows(page, "dialog[open]", "oops 42")
    page.evaluate("document.querySelector('dialog[open]').close()")
    press(page, "History…")
    shows(page, "dialog[open]", commit, "source app", "completed", "built 42")
    assert not page.problems(), page.problems()
