"""Runs etcd. `tools::etcd` in xtask puts etcd and etcdctl on the PATH."""

import shutil
import subprocess
from contextlib import ExitStack

from hosts import certify, run
from server import HANG_TIMEOUT, reserve_port, wait_until


class Member:
    """A process of etcd, which keeps its data and its ports across restarts."""

    def __init__(self, home, launcher, url, peer_url):
        self.home, self.launcher, self.url, self.peer_url = home, launcher, url, peer_url
        self.options, self.process = [], None

    def start(self):
        """Starts the process unless it is running. Does not wait for it."""
        if self.process and self.process.poll() is None:
            return
        command = [*self.launcher, "etcd", f"--name={self.home.name}", f"--data-dir={self.home}"]
        command += [f"--listen-client-urls={self.url}", f"--advertise-client-urls={self.url}"]
        command += [f"--listen-peer-urls={self.peer_url}"]
        command += [f"--initial-advertise-peer-urls={self.peer_url}", *self.options]
        with self.home.with_suffix(".log").open("a") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()


class Etcd:
    """A cluster whose files are in `directory`. Call `start`, and `close` in the end.

    It has `size` members on free ports of this machine, or one on each of `hosts`, which are from
    a `hosts.Network`. With `has_tls`, clients need a certificate. `options` are the arguments with
    which spanlog connects.
    """

    def __init__(self, directory, size=1, hosts=(), has_tls=False):
        directory.mkdir(parents=True, exist_ok=True)
        self._directory, self._ports, self._has_tls = directory, ExitStack(), has_tls
        places = [(host.launcher, host.address) for host in hosts] or [((), "127.0.0.1")] * size
        self.members = [self._create(number, *place) for number, place in enumerate(places)]
        cluster = ",".join(f"{member.home.name}={member.peer_url}" for member in self.members)
        self._cluster = f"--initial-cluster={cluster}"
        for member in self.members:
            # With --pre-vote, a member that returns does not depose the leader.
            member.options += [self._cluster, "--pre-vote"]
        self.urls = ",".join(member.url for member in self.members)
        self.options, self._ctl_options = [f"--etcd={self.urls}"], [f"--endpoints={self.urls}"]
        if has_tls:
            files = certify(directory, "127.0.0.2")
            self.options += [f"--etcd-{name}={path}" for name, path in files.items()]
            self._ctl_options += ["--cacert={ca}", "--cert={cert}", "--key={key}"]
            self._ctl_options = [option.format(**files) for option in self._ctl_options]

    def _create(self, number, launcher, ip):
        port, peer_port = (self._ports.enter_context(reserve_port()).getsockname()[1] for _ in "ab")
        url = f"{'https' if self._has_tls else 'http'}://{ip}:{port}"
        member = Member(
            self._directory / f"etcd-{number}", launcher, url, f"http://{ip}:{peer_port}"
        )
        if self._has_tls:
            files = certify(self._directory, ip)
            member.options += [f"--cert-file={files['cert']}", f"--key-file={files['key']}"]
            member.options += [f"--trusted-ca-file={files['ca']}", "--client-cert-auth"]
        return member

    @property
    def output(self):
        """The logs of all members."""
        return "".join(log.read_text() for log in sorted(self._directory.glob("etcd-*.log")))

    def _run(self, *arguments):
        command = [*self.members[0].launcher, "etcdctl", *self._ctl_options, *arguments]
        return subprocess.run(command, check=False, capture_output=True, text=True)

    def ctl(self, *arguments):
        """Runs etcdctl, which must succeed, and returns its output."""
        timeouts = (f"--{name}-timeout={HANG_TIMEOUT}s" for name in ("dial", "command"))
        done = self._run(*timeouts, *arguments)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def start(self):
        """Starts the members that are not running, and waits until all of them have a leader."""
        for member in self.members:
            member.start()
        wait_until(lambda: self._run("endpoint", "health").returncode == 0, lambda: self.output)
        return self

    def kill(self):
        for member in self.members:
            member.kill()

    def back_up(self):
        """Saves a snapshot, and returns its path."""
        path, first = self._directory / "snapshot.db", self.members[0]
        run(*first.launcher, "etcdctl", f"--endpoints={first.url}", "snapshot", "save", path)
        return path

    def restore(self, snapshot=None):
        """Kills all members, and gives them the data of a snapshot, or none."""
        self.kill()
        for member in self.members:
            shutil.rmtree(member.home)
            if snapshot:
                names = (f"--name={member.home.name}", f"--data-dir={member.home}")
                peers = (f"--initial-advertise-peer-urls={member.peer_url}", self._cluster)
                run("etcdctl", "snapshot", "restore", snapshot, *names, *peers)

    def close(self):
        self.kill()
        self._ports.close()
