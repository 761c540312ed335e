"""Tests `trine user-data` (TRINE_BIN) and its scripts. A machine is a folder, without systemd or mounts."""

import json
import os
import shutil
import struct
import subprocess
import tempfile
import unittest
from pathlib import Path

LAUNCH = Path(__file__).resolve().parent.parent
TRINE = os.environ["TRINE_BIN"]
CLOUD_INIT = Path("/var/cache/trine-cloud-init")
ODD = "a'b\"c $HOME ${launch} ${install} $(false) `false` %n \\n\n\t# x: [y\r\x7f\x85\u2028é😀 "
MEMBERS = [f"--member=n{n}=n{n}.test,zone=z{n}" for n in (1, 2, 3)]
PROGRAMS = {
    "secret-get": '[ ! -e "$T/down" ]; cat "$T/secrets/$1" 2>/dev/null || exit 4',
    "secret-put": 'cat >"$T/secrets/$1"',
    "instance-id": 'basename "$TRINE_LAUNCH_ROOT"',
    "instance-gone": '[ ! -e "$T/$1" ]',
    "instance-end": 'rm -r "${T:?}/${1:?}"',
    "notice": 'cat "$T/notice"',
    "notice-done": 'echo "done $1" >>"$T/calls"',
    "systemctl": """case $2 in
        is-*) [ -e "$T/$2" ];;
        --value) cat "$T/$4" 2>/dev/null;;
        *) echo "$*" >>"$T/calls";; esac""",
    "findmnt": 'cat "$T/findmnt"',
    **{
        name: f'echo {name} "$@" >>"$T/calls"; [ ! -e "$T/refuse-{name}" ]'
        for name in ("volume-grow", "growpart", "resize2fs", "xfs_growfs")
    },
    "mountpoint": '[ -e "$2/mounted" ]',
    "mount": 'echo mount >>"$T/calls"',
    "sync": "",
    "trine": """case $1 in
        agent) printf '%s\\0' "$ODD" "$@";;
        status) cat "$T/status";;
        replica-token) echo token;;
        switchover) echo switchover >>"$T/calls"; sed -i 's/"primary": "n1/&x/' "$T/status";;
        *) exec "$TRINE_BIN" "$@";; esac""",
}


def user_data(*args: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([TRINE, "user-data", *args], capture_output=True, encoding="utf-8", check=False)


class Launch(unittest.TestCase):
    def setUp(self) -> None:
        self.top = Path(tempfile.mkdtemp()).resolve()
        self.addCleanup(shutil.rmtree, self.top)
        for name, text in PROGRAMS.items():
            self.put(f"bin/{name}", f"#!/bin/bash\nset -e\n{text}\n").chmod(0o755)
        self.put("mnt/mounted")
        self.put("calls")
        self.put("secrets/new", "yes")
        self.flags = [f"--programs={self.top}/bin", f"--mount-path={self.top}/mnt", "--engine=volume"]
        self.flags += [f"--store=file://{self.top}/mnt/a%20b", "--set=preset=sqlite", f"--env=ODD={ODD}"]

    def put(self, name: str, text: str = "") -> Path:
        path = self.top / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
        return path

    def get(self, name: str) -> str:
        return (self.top / name).read_bytes().decode()

    def machine(self, name: str, *args: str) -> None:
        made = user_data(*args, *self.flags)
        self.assertEqual(made.returncode, 0, made.stderr)
        self.put(f"{name}/etc/trine/launch.json", made.stdout.split("|\n")[1].split("\n  - path")[0])
        (self.top / name / "run/trine-launch").mkdir(parents=True)

    def script(self, machine: str, name: str, *args: str, fails: str = "", **more: str) -> str:
        env = {"T": str(self.top), "TRINE_LAUNCH_ROOT": str(self.top / machine), "TRINE_BIN": TRINE, **more}
        env["PATH"] = f"{self.top}/bin:{os.environ['PATH']}:/usr/sbin"
        self.put("calls")
        command = [str(LAUNCH / f"{name}.sh"), *args]
        done = subprocess.run(command, env=env, input=b"", capture_output=True, check=False)
        self.assertEqual(done.returncode != 0, bool(fails), done.stderr.decode())
        self.assertIn(fails, done.stderr.decode())
        if name == "boot":
            self.assertEqual("start trine.service" in self.get("calls"), not fails)
        return done.stdout.decode()

    def status(self, primary: str, **states: str) -> None:
        voter = {"voter": True, "priority": 1}
        nodes = [{"name": n, "state": s, "writable": n == primary, **voter} for n, s in states.items()]
        self.put("status", json.dumps({"primary": primary, "nodes": nodes}))

    @unittest.skipUnless(os.environ.get("WITH_CLOUD_INIT"), "needs root and scripts/install.sh cloud-init")
    def test_cloud_init_accepts_each_role(self) -> None:
        python = ["unshare", "-n" if os.geteuid() == 0 else "-rn", str(CLOUD_INIT / "bin/python")]
        for role in (["solo"], ["replica"], ["node", "--node=n1", *MEMBERS]):
            file = self.put("user-data", user_data(*role, *self.flags).stdout)
            subprocess.run([*python, "-m", "cloudinit.cmd.main", "schema", "-c", file], check=True)
        read = "import json, sys, yaml; print(json.dumps(yaml.safe_load(open(sys.argv[1]))['write_files']))"
        launch, install, _ = json.loads(subprocess.check_output([*python, "-c", read, file]))
        self.assertEqual(json.loads(launch["content"])["env"]["ODD"], ODD)
        self.assertEqual(install["content"], (LAUNCH / "install.sh").read_text())

    def test_bad_input_is_refused_and_no_secret_is_repeated(self) -> None:
        checksum = "--package-sha256=" + "0" * 64
        for cause, *args in [
            ("has a secret", "--package-url=https://me:hunter2@example.org/t.deb", checksum),
            ("has a secret", "--package-url=https://example.org/t.deb?X-Amz-Signature=hunter2", checksum),
            ("has a secret", "--env=AWS_SECRET_ACCESS_KEY=hunter2"),
            ("has a secret", "--set=database.env.DB_PASSWORD=hunter2"),
            ("has a secret", "--backup-store=s3://me:hunter2@bucket"),
            ("has a secret", "--env=MYSQL_PWD=hunter2"),
            ("not its value", "--secret-env=KEY=" + "Xhunter2" * 4),
            ("lost with the machine", "--backup-store=/backup"),
            ("needs the program secret-get", "--command=secret-get="),
            ("--engine", "--set=engine.kind=mariadb"),
            ("--package-sha256", "--package-url=https://example.org/t.deb"),
            ("every later loss", "--agent-arg=--accept-data-loss"),
            ("--agent-arg", "--agent-arg=--lease=1"),
            ("secret-get", "--command=secret=cat"),
            ("timing.lease_ms", "--set=timing.lease_ms=soon"),
            ("16384", "--prepare=" + "x" * 16000),
            ("role node", "--node=n1", *MEMBERS),
        ]:
            made = user_data("solo", *self.flags, *args)
            self.assertEqual((made.returncode, made.stdout), (2, ""), args)
            self.assertIn(cause, made.stderr)
            self.assertNotIn("hunter2", made.stderr)
        self.assertIn("lost with the machine", user_data("solo", "--programs=/p", "--store=/srv/s").stderr)
        nested = user_data("solo", "--programs=/p", "--store=s3://bucket/a", "--backup-store=s3://bucket/a/b")
        self.assertIn("contain each other", nested.stderr)
        self.assertIn("secret-get", user_data("solo", "--store=/mnt/store").stderr)

    def test_text_stays_text(self) -> None:
        setting = "database.env.A=" + ODD.replace("{", "{{").replace("}", "}}")
        self.machine("a", "solo", f"--set={setting}", f"--registry-user={ODD}")
        variable, *args = self.script("a", "agent").split("\0")
        self.assertEqual(variable, ODD)
        self.assertIn(f"--set={setting}", args)
        for password in ("first", ODD):
            self.put("secrets/registry-password", password)
            login = json.loads(self.script("a", "registry-login", "get"))
            self.assertEqual(login, {"Username": ODD, "Secret": password})

    def test_another_package_is_not_installed(self) -> None:
        self.machine("a", "solo", "--package-url=x:y", "--command=fetch=echo", "--package-sha256=" + "0" * 64)
        self.script("a", "install", fails="has the checksum")

    def test_a_group_of_one_is_founded_once(self) -> None:
        self.machine("a", "solo")
        self.machine("b", "solo")
        self.script("a", "boot")
        subprocess.check_output([TRINE, "store", "rotate-key", self.top / "a/etc/trine/store.key"])
        key = self.get("a/etc/trine/store.key").strip()
        self.script("a", "boot")
        self.assertEqual((self.get("secrets/new"), self.get("secrets/store-key")), ("no", key))
        shutil.rmtree(self.top / "mnt")
        self.script("b", "boot", fails="nothing is mounted")
        self.put("mnt/mounted")
        (self.top / "mnt/a b").mkdir()
        self.script("a", "boot", fails="failed at: fetching the key")
        self.put("secrets/store-key", key.splitlines()[-1])
        self.script("b", "boot", fails="has no database")
        (self.top / "secrets/store-key").unlink()
        self.script("b", "boot", fails="store-key is missing")
        self.put("secrets/new", "yes")
        self.put("down")
        self.script("b", "boot", fails="can't fetch")

    def test_a_new_instance_joins_with_the_present_secrets_when_the_old_one_is_gone(self) -> None:
        for name, node in (("a", "n1"), ("b", "n1"), ("c", "n2")):
            self.machine(name, "node", f"--node={node}", *MEMBERS)
        self.script("c", "boot", fails="waiting for the first member")
        self.script("a", "boot")
        self.assertEqual(self.get("a/var/lib/trine/seed").strip(), self.get("secrets/cluster-id"))
        self.status("n1", n1="running")
        rotated = self.put("a/var/lib/trine/secrets.toml", 'app_password = """a"\'\\\\b"""\n').read_text()
        self.script("a", "secrets")
        self.assertEqual(self.get("secrets/app-password"), "a\"'\\b")
        self.script("b", "boot", fails="does not say that it is gone")
        part = {"TRINE_PART": "machine", "TRINE_NODE": "n1", "TRINE_ID": "r"}
        for action in ("create", "deliver"):
            self.script("c", "replace", TRINE_ACTION=action, **part)
        self.put("secrets/new", "yes")
        self.script("b", "boot")
        self.assertFalse((self.top / "b/var/lib/trine/seed").exists())
        self.assertEqual(self.get("b/var/lib/trine/secrets.toml"), rotated)
        self.assertIn(self.get("secrets/cluster-id"), self.get("b/var/lib/trine/trine.toml"))
        shutil.move(self.top / "b/var", self.top / "c")
        self.script("c", "boot", fails="belongs to n1")

    def test_a_node_that_has_run_boots_with_its_earlier_settings(self) -> None:
        self.machine("a", "node", "--node=n1", *MEMBERS)
        self.script("a", "boot")
        before = self.get("a/var/lib/trine/trine.toml")
        launch = json.loads(self.get("a/etc/trine/launch.json"))
        launch["set"].append("timing.lease_ms=soon")
        self.put("a/etc/trine/launch.json", json.dumps(launch))
        self.script("a", "boot")
        self.assertEqual(self.get("a/var/lib/trine/trine.toml"), before)
        self.assertIn("soon", self.get("a/var/lib/trine/refused-settings"))

    def test_only_a_blank_volume_is_formatted(self) -> None:
        self.machine("a", "node", "--node=n1", *MEMBERS, '--command=volume-attach=echo "$T/disk $READS"')
        disk, args = self.top / "disk", ("a", "volume", "main", f"{self.top}/a/volume")
        disk.write_bytes(os.urandom(1 << 22))
        self.script(*args, fails="not blank")
        self.script(*args, READS="noise")
        disk.write_bytes(bytes(1 << 22))
        self.script(*args)
        formatted = disk.read_bytes()
        self.script(*args)
        self.assertTrue(any(formatted) and disk.read_bytes() == formatted)
        disk.write_bytes(bytes(4096) + formatted[4096:])
        self.script(*args, fails="not blank", READS="noise")

    def test_noise_that_looks_like_a_partition_table_is_formatted(self) -> None:
        self.machine("a", "node", "--node=n1", *MEMBERS, '--command=volume-attach=echo "$T/disk noise"')
        noise = bytearray(os.urandom(1 << 22))
        # The size of the disk, a partition, and the list of bad sectors, as Atari has them.
        struct.pack_into(">IB3sII", noise, 0x1C2, 8000, 1, b"x7Q", 100, 2000)
        struct.pack_into(">II", noise, 0x1F6, 3000, 10)
        disk = self.put("disk")
        disk.write_bytes(noise)
        probe = [shutil.which("blkid") or "/usr/sbin/blkid", "--probe", str(disk)]
        self.assertIn(b"atari", subprocess.check_output(probe))
        self.script("a", "volume", "main", f"{self.top}/a/volume")
        self.assertIn(b"ext4", subprocess.check_output(probe))

    def software(self, release: str, name: str, fails: str = "") -> list[str]:
        """Lets a machine without apt and databases install one, and returns its calls of other programs."""
        self.put("a/etc/os-release", release)
        hide = """command() { [[ $2 != @(apt-get|initdb|m[ay]*|*-server) ]] && builtin command "$@"; }
            compgen() { false; }"""
        for program in ("dnf", "aa-enabled", "apparmor_parser"):
            self.put(f"bin/{program}", f'#!/bin/sh\necho {program} "$@" >>"$T/calls"\n').chmod(0o755)
        toml = self.put("trine.toml", f'preset = "{name}"\n')
        self.script("a", "software", str(toml), fails=fails, BASH_ENV=str(self.put("hide", hide)))
        return self.get("calls").splitlines()

    def test_each_distribution_gets_its_own_packages(self) -> None:
        self.machine("a", "solo")
        rhel, alma = 'ID="rhel"\nVERSION_ID="10.1"\n', 'ID_LIKE="rhel centos fedora"\nVERSION_ID="9.6"\n'
        for release, name, *calls in [
            (rhel, "postgres", "install postgresql-contrib postgresql-server"),
            (rhel, "mariadb", "install mariadb mariadb-backup mariadb-server"),
            (rhel, "mysql", "install mysql8.4-server"),
            (rhel, "valkey", "install valkey"),
            (alma, "mysql", "install mysql-server"),
            (alma, "mariadb", "module enable mariadb:10.11", "install mariadb mariadb-backup mariadb-server"),
        ]:
            self.assertEqual(self.software(release, name), [f"dnf -y {call}" for call in calls])
        for release in (rhel, 'ID="amzn"\n'):
            self.software(release, "redis", fails="set preset=valkey")

    def test_apparmor_lets_the_server_use_the_folders(self) -> None:
        self.machine("a", "solo")
        for name, file in (("mariadb", "mariadbd"), ("mysql", "usr.sbin.mysqld")):
            profile = self.put(f"a/etc/apparmor.d/{file}")
            rules = self.put(f"a/etc/apparmor.d/local/{file}", "/own/** r,")
            for _ in range(2):
                self.assertIn(f"apparmor_parser -r {profile}", self.software("ID=ubuntu\n", name))
            added = "/var/lib/trine/** rwk,\n/var/lib/trine-volumes/** rwk,\n"
            self.assertEqual(rules.read_text(), f"/own/** r,\n{added}")

    def test_selinux_leaves_each_unit_unconfined(self) -> None:
        for file in (LAUNCH / "user-data.yaml", *(LAUNCH / "units").iterdir()):
            self.assertNotRegex(file.read_text(), r"Exec\w+=(?!/usr/bin/env |\n)", file.name)

    def disk(self, machine: str, device: str, kind: str, gib: int, used: int) -> None:
        self.put(f"{machine}/sys/block/{device.split('/')[0]}/size", str(gib << 21))
        link = self.top / machine / "sys/dev/block/8:1"
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(f"../../block/{device}")
        self.put("findmnt", f"8:1 {kind} {used << 30} {gib - used << 30}\n")

    def grow(self, machine: str, fails: str = "") -> str:
        self.script(machine, "grow", fails=fails)
        return self.get("calls")

    def test_a_volume_grows_up_to_the_limit(self) -> None:
        self.machine("a", "node", "--node=n1", *MEMBERS, "--env=TRINE_DISK_MAX_GIB=200")
        self.disk("a", "sdb", "ext4", 100, 75)
        self.assertEqual(self.grow("a"), "", "the volume is not mounted yet")
        self.put("a/var/lib/trine/mounted")
        self.assertEqual([self.grow("a"), self.grow("a")], ["resize2fs /dev/sdb\n", ""])
        self.disk("a", "sdb", "ext4", 100, 76)
        self.assertEqual([self.grow("a"), self.grow("a")], ["volume-grow /dev/sdb 152\n", ""])
        self.disk("a", "sdb", "ext4", 152, 150)
        refusal = self.put("refuse-resize2fs")
        self.grow("a", fails="can't extend the file system on /dev/sdb")
        refusal.unlink()
        for gib, call in ((152, "volume-grow /dev/sdb 200\n"), (200, "")):
            os.utime(self.top / "a/run/trine-launch/asked/sdb", (0, 0))
            self.disk("a", "sdb", "ext4", gib, gib - 2)
            self.assertEqual([self.grow("a"), self.grow("a")], ["resize2fs /dev/sdb\n", call])
        self.machine("b", "solo", "--env=TRINE_DISK_MAX_GIB=1TB")
        self.grow("b", fails="TRINE_DISK_MAX_GIB must be a whole number")

    def test_a_successor_makes_room_for_the_database_before_it_restores(self) -> None:
        for name in "ab":
            self.machine(name, "solo", "--env=TRINE_DISK_MAX_GIB=1000")
        self.script("a", "boot")
        self.assertIn("trine-watch.timer", self.get("calls"))
        self.put("a/var/lib/trine/node/tls/ca.pem", "ca")
        self.put("a/var/lib/trine/node/secrets.toml")
        self.status("solo", solo="running")
        self.disk("a", "sda/sda1", "xfs", 600, 400)
        self.script("a", "secrets")
        self.put("b/sys/block/sda/sda1/partition", "1")
        self.disk("b", "sda/sda1", "xfs", 50, 2)
        self.put("refuse-growpart")
        self.assertEqual(self.grow("b"), f"growpart /dev/sda 1\nxfs_growfs {self.top}/b/var/lib/trine\n")
        self.assertEqual(self.grow("b"), "volume-grow /dev/sda 800\n")

    def ends(self, machine: str, seconds: int, kib: int = 0, **cpu_s: int) -> bool:
        """Lets the machine look at itself with these counters, and says whether it has asked for its end."""
        self.put(f"{machine}/proc/uptime", f"{seconds}.25 1.00\n")
        self.put(f"{machine}/proc/vmstat", f"pgpgin 7\npgpgout {kib}\npgfault {seconds * 999}\n")
        for name, used in cpu_s.items():
            unit = {"agent": "trine.service", "container": "docker-1.scope"}[name]
            self.put(f"{machine}/sys/fs/cgroup/system.slice/{unit}/cpu.stat", f"usage_usec {used}000000\n")
        self.script(machine, "stall")
        return self.get("calls") == f"end {machine}\n"

    def test_only_an_instance_without_progress_is_replaced(self) -> None:
        self.flags += ["--env=TRINE_STALL_S=600", '--command=instance-end=echo "end $1" >>"$T/calls"']
        self.machine("a", "replica")
        self.put("status", '{"state": "starting"}')
        self.assertFalse(self.ends("a", 5000, agent=900))
        self.assertFalse(self.ends("a", 5600, 310_000), "it writes")
        self.assertFalse(self.ends("a", 6200, 310_000, agent=160), "it computes, after a restart")
        self.assertFalse(self.ends("a", 6800, 310_000, container=160), "its container computes")
        self.assertFalse(self.ends("a", 7399, 400_000, agent=220))
        self.assertTrue(self.ends("a", 7400, 400_000))
        self.put("status", '{"state": "stale"}')
        self.assertFalse(self.ends("a", 9000, 400_000))

        self.machine("b", "solo")
        self.script("b", "boot")
        self.put("b/var/lib/trine/node/trine.toml")
        self.status("solo", solo="running")
        self.assertFalse(self.ends("b", 0) or self.ends("b", 1000), "it serves")
        self.put("status")
        self.put("is-active")
        for seconds, state in ((2000, "inactive"), (3000, "failed")):
            self.put("ActiveState", state)
            self.assertFalse(self.ends("b", seconds), state)
        self.put("ActiveState", "active")
        (self.top / "mnt").rename(self.top / "away")
        self.assertFalse(self.ends("b", 4000), "the store is down")
        (self.top / "away").rename(self.top / "mnt")
        self.assertFalse(self.ends("b", 4599))
        self.assertTrue(self.ends("b", 4600))

    def test_the_provider_goes_on_after_the_switchover_and_the_stop(self) -> None:
        self.machine("a", "node", "--node=n1", *MEMBERS)
        self.put("notice", "end")
        self.put("is-active")
        self.status("n2", n1="running", n2="running", n3="unreachable")
        self.script("a", "notices", "once", fails="no majority")
        self.status("n1", n1="running", n2="running", n3="running")
        self.script("a", "notices", "once")
        self.assertEqual(self.get("calls"), "switchover\nstop trine\ndone end\n")
        self.machine("b", "solo")
        self.put("is-failed")
        self.script("b", "notices", "once", fails="keeping this instance")
        self.assertEqual(self.get("calls"), "stop trine\nstart trine\n")


if __name__ == "__main__":
    unittest.main()
