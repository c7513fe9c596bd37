"""The alert rules and the unit of systemd, as tools/packaging/install-command.sh installs them."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from stores import SPANLOG, get, wait_until

PACKAGING = Path(__file__).parents[2] / "tools/packaging"


def run(*command, **options):
    """Returns all output of a command that succeeds."""
    output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    ran = subprocess.run(command, check=False, **output, **options)
    assert ran.returncode == 0, ran.stdout
    return ran.stdout


@pytest.fixture(scope="module")
def prefix(tmp_path_factory):
    prefix = tmp_path_factory.mktemp("prefix")
    variables = {**os.environ, "BUILD": str(Path(SPANLOG).parent)}
    run(PACKAGING / "install-command.sh", prefix, env=variables)
    return prefix


def test_the_rules_are_valid_and_each_is_tested(prefix):
    rules = prefix / "share/spanlog/alerts.yml"
    run("promtool", "check", "rules", "--lint-fatal", rules)
    tests = PACKAGING / "alerts.test.yml"
    run("promtool", "test", "rules", tests)
    tested = re.findall(r'alertname="(\w+)"', tests.read_text())
    assert set(re.findall(r"alert: (\w+)", rules.read_text())) == set(tested)


def test_the_metrics_are_valid_and_have_all_that_the_rules_name(machine):
    # A label has to escape these characters.
    directory = machine.top / 'a"\\\nb'
    directory.mkdir()
    machine.run("init", "--segment-size=64KiB", f"--directory={directory}")
    machine.append(10, 10)
    machine.run("scrub")
    machine.run("cursors", "import", "--apply", text='{"offsetTable":{"orders@billing":{0:1}}}')
    leader = machine.serve("--peer-listen=0", "--peer-allow-plain=127.0.0.1")[1]["address"]
    machine.serve("--leader", leader, "--segment-size=64KiB", root=machine.top / "follower")
    url = machine.watch() + "metrics"
    wait_until(lambda: re.search(r"\nspanlog_replication_followers\S+ 1\n", get(url)))
    metrics = get(url)
    assert run("promtool", "check", "metrics", input=metrics) == ""

    rules = (PACKAGING / "alerts.yml").read_text()
    names = set(re.findall(r"spanlog_\w+", rules))
    assert len(names) > 5
    assert names <= set(re.findall(r"^spanlog_\w+", metrics, re.MULTILINE))
    kinds = "|".join(re.findall(r'kind=~?"(.*?)"', rules)).split("|")
    assert set(kinds) <= set(re.findall(r'kind="(\w+)"', metrics))


def test_the_units_are_valid_and_that_for_http_is_hardened(prefix):
    for name in ("spanlog-node", "spanlog-http"):
        unit = prefix / f"lib/systemd/system/{name}@daemon.service"
        unit.symlink_to(f"{name}@.service")
        assert run("systemd-analyze", "verify", "--man=no", unit) == ""
    # The exposure is at most 2.0 of 10.
    run("systemd-analyze", "security", "--offline=yes", "--threshold=20", unit)


@pytest.mark.parametrize("is_running", [False, True])
def test_the_server_works_on_the_read_only_mounts_of_the_unit(machine, is_running):
    machine.create(2, "8m", "--segment-size=64KiB")
    machine.append(100, 3000)
    if is_running:
        machine.serve()
    remount = "".join(f"mount -o remount,bind,ro {path} && " for path in machine.mounts)
    url = machine.watch(wrapper=["unshare", "--mount", "sh", "-c", remount + 'exec "$@"', "sh"])
    assert get(url + "healthz") == "healthy\n"
    assert f"\nspanlog_owner_up {int(is_running)}\n" in get(url + "metrics")
