"""The live page in Chromium. No test reloads it: each change must arrive by itself."""

import json
import subprocess

from stores import get, wait_until

SMALL_SEGMENTS = "--segment-size=256KiB"

# The text in the largest font, and whether all of it is in the window.
LARGEST_TEXT = """(() => {
    const size = (element) => parseFloat(getComputedStyle(element).fontSize);
    const texts = [...document.querySelectorAll("main *")].filter((e) => !e.childElementCount);
    const largest = texts.reduce((a, b) => (size(b) > size(a) ? b : a));
    return [largest.textContent, largest.getBoundingClientRect().bottom < innerHeight];
})()"""


def test_a_healthy_store_shows_lag_and_time_until_full(machine, browser):
    machine.create(12, "16m", SMALL_SEGMENTS)
    machine.append(20_000, 3000)
    offsets = {"orders@billing": {"0": 4000, "1": 5000}, "orders@search": {"0": 9000, "1": 9000}}
    machine.run("cursors", "import", "--apply", text=json.dumps({"offsetTable": offsets}))
    leader = machine.serve("--peer-listen=0", "--peer-allow-plain=127.0.0.1")[1]["address"]
    machine.serve("--leader", leader, SMALL_SEGMENTS, root=machine.top / "follower")
    browser.open(machine.watch())
    assert browser.text(".verdict") == "healthy"
    assert "11,000" in browser.text("#cursors")
    assert browser.text(".gauge").count("75 / 85 / 90 %") == 12
    browser.wait_for("#replication", "leading 1 follower")

    def is_estimated():
        machine.append(30, 3000)
        return any(unit in browser.text("#figures") for unit in ["second", "minute", "hour"])

    wait_until(is_estimated)
    browser.check_layouts("healthy")


def test_a_sick_disk_is_the_most_conspicuous_thing_among_60000_segments(machine, browser):
    directories = machine.create(12, "40m", "--segment-size=4096", segments=60_000)
    machine.serve()
    # An unoptimized build is slow with so many files.
    url = machine.watch("--timeout=3m")
    browser.open(url)
    assert "60,000 segments" in browser.text("#figures")
    sick = directories[6]
    subprocess.run(["umount", "--lazy", sick.parent], check=True)
    browser.wait_for(".problem", f"{sick} is offline")
    browser.wait_for("#losses", "orders")
    browser.check_layouts("sick")
    for size in [(1360, 768), (390, 640)]:
        browser.resize(*size)
        assert browser.evaluate(LARGEST_TEXT) == [f"{sick} is offline", True]
    assert browser.text(".directory:first-child h3") == str(sick)
    assert browser.evaluate("document.title").startswith("unhealthy")
    assert browser.evaluate("document.querySelectorAll('*').length") < 2000
    assert len(get(url)) < 150_000


def test_a_full_store_names_the_way_out(machine, browser):
    directories = machine.create(4, "8m", SMALL_SEGMENTS, "--forced-clean=false")
    machine.append(3000, 3000)
    machine.serve()
    browser.open(machine.watch())
    for directory in directories:
        used = sum(file.stat().st_size for file in directory.glob("0*"))
        (directory.parent / "of-a-neighbor").write_bytes(bytes((7700 << 10) - used))
    browser.wait_for(".problem", "appends are refused")
    assert "spanlog disks add" in browser.text(".problem code")
    assert "full now" in browser.text("#figures")
    browser.check_layouts("full")


def test_a_move_shows_its_progress(machine, browser):
    options = ["--segment-size=4MiB", "--move-rate=1MiB", "--capacity=200MiB"]
    directories = machine.create(4, "64m", *options)
    machine.append(6000, 9000)
    machine.serve()
    browser.open(machine.watch())
    machine.run("disks", "role", directories[0], "draining")
    browser.wait_for("#moves", f"copied: {directories[0]}")
    assert "capacity" in browser.text("#disks")
    browser.check_layouts("moving")
    browser.wait_for(".problem", f"{directories[0]} is drained")


def test_the_page_says_when_it_has_no_connection(machine, browser):
    machine.create(2, "8m", SMALL_SEGMENTS)
    server, first = machine.serve("--http=0")
    browser.open(f"http://{first['http']}/")
    assert browser.text("#disconnected") == ""
    server.kill()
    server.wait()
    browser.wait_for("#disconnected", "No connection")
    browser.check_layouts("disconnected")
    machine.append(7, 10)
    machine.serve("--http", first["http"])
    browser.wait_for("#queues", "orders")
    assert browser.text("#disconnected") == ""


def test_names_are_shown_as_text(machine, browser):
    name = "<img hidden>\"'&lt;"
    machine.root = machine.top / f"root {name}"
    directory = machine.top / f"disk {name}"
    directory.mkdir()
    machine.run("init", SMALL_SEGMENTS, f"--directory={machine.top}/a", f"--directory={directory}")
    browser.open(machine.watch())
    assert name in browser.text("h1")
    directory.rename(machine.top / "lost")
    browser.wait_for(".problem", f"{directory} is offline")
    assert browser.evaluate("document.querySelectorAll('img').length") == 0
