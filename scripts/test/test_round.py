"""Runs round.py in a repository whose tests are stand-ins."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
TIER = r"""
[ "$1" != --check ] || exit 0
[ "$2" != --list ] || exec cat names
[ ! -e cannot-install ] || exit 1
echo header >"$TRINE_TEST_TIMES"
for name in $(grep -oP 'test\(=\K\w+' <<<"$3"); do
    echo "$name" >>ran
    echo "$TRINE_TEST_ROUND" >target/number
    case $name in hangs) continue ;; fails) result=failed ;; *) result=passed ;; esac
    printf '1\t1\t0\tp\t%s\t%s\t\n' "$name" "$result" >>"$TRINE_TEST_TIMES"
done
"""


class Tortures(unittest.TestCase):
    def test_the_version_decides_the_engine_also_under_another_make(self):
        for version, engine in [("postgresql-19", "postgres"), ("mariadb-11", "mariadb"), ("redis", "redis")]:
            command = ["make", "-nC", HERE.parents[1], "torture", f"VERSION={version}"]
            said = subprocess.check_output(command, env=os.environ | {"ENGINE": "mysql"}, text=True)
            self.assertIn(f'--engine "{engine}"', said)


class Rounds(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.dir, self.env = Path(folder.name), {"PATH": os.environ["PATH"]}
        (self.dir / "scripts/test").mkdir(parents=True)
        (self.dir / "scripts/test/tier.sh").write_text(TIER)
        shutil.copytree(HERE.parents[1] / "tests/lists", self.dir / "tests/lists")
        (self.dir / ".gitignore").write_text("ran\ntarget\n")
        commit = "touch names; git init -q; git add .; git -c user.name=t -c user.email=t commit -qm t"
        subprocess.check_call(commit, shell=True, cwd=self.dir, env=self.env)

    def slice(self, names, *options):
        """Returns the exit code, and the tests that ran."""
        (self.dir / "names").write_text("".join(f"p {name}\n" for name in names))
        (self.dir / "ran").write_text("")
        command = [sys.executable, HERE / "round.py", "round", "--part=scenarios", *options]
        done = subprocess.run(command, cwd=self.dir, env=self.env, capture_output=True, check=False)
        return done.returncode, sorted((self.dir / "ran").read_text().split())

    def test_slices_run_each_test_once(self):
        names = [f"t{n:04}" for n in range(9 * os.cpu_count())]
        _, first = self.slice(names, "--minutes=0")
        self.assertTrue(0 < len(first) < len(names))
        with (self.dir / "target/round-scenarios.tsv").open("a") as record:
            record.write("pass")
        self.assertEqual(self.slice(names), (0, [name for name in names if name not in first]))
        self.assertEqual(self.slice(names, "--minutes=0"), (0, first), "a new round begins")
        self.assertEqual(self.slice(names, "--fresh"), (0, names))

    def test_each_round_has_the_next_number(self):
        def number(names, *options):
            self.slice(names, *options)
            return int((self.dir / "target/number").read_text())

        self.assertEqual(number(["good"], "--round=1"), 1)
        self.assertEqual([number(["fails"]), number(["fails", "good"])], [2, 2])
        self.assertEqual(self.slice(["other"], "--round=9"), (1, []))
        self.assertEqual([number(["good"], "--fresh"), number(["good"], "--round=9")], [3, 9])

    def test_shares_divide_the_tests(self):
        names = [f"t{n:02}" for n in range(20)]
        shares = [self.slice(names, "--shares=3", f"--share={share}")[1] for share in (1, 2, 3)]
        self.assertTrue(all(shares))
        self.assertEqual(sorted(name for share in shares for name in share), names)

    def test_a_failure_stays_until_the_sources_change(self):
        names = ["fails", "good", "hangs"]
        self.assertEqual(self.slice(names), (1, names))
        self.assertEqual(self.slice(names), (1, []))
        self.assertEqual(self.slice(["good", "hangs"]), (1, ["hangs"]))
        self.assertEqual(self.slice(["good"]), (0, []))

    def test_a_failed_installation_decides_no_test(self):
        (self.dir / "cannot-install").touch()
        self.assertEqual(self.slice(["good"]), (1, []))
        (self.dir / "cannot-install").unlink()
        self.assertEqual(self.slice(["good"]), (0, ["good"]))
