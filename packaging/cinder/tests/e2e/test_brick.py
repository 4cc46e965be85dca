"""os-brick attaches a volume with multipath, in the test VM."""

import rig  # isort: skip (it must patch the standard library first)

import io
import re
import sys
from pathlib import Path

import eventlet.wsgi


def multipath_settings():
    """Return the manual's multipath settings, changed as docs/openstack.md says."""
    page = Path(rig.SETTINGS["root"], "docs/reference/linux.md").read_text()
    settings = re.search(r"```conf\n(devices .*?)```", page, re.DOTALL)[1]
    retry = re.search(r"no_path_retry \d+", rig.PAGE)[0]
    return settings.replace("no_path_retry queue", retry)


class Brick(rig.Case):
    def test_multipath(self):
        listener = eventlet.listen(("127.0.0.1", 0))
        server = eventlet.spawn(
            eventlet.wsgi.server, listener, self.cloud, log=io.StringIO()
        )
        self.addCleanup(server.kill)
        volume, here = self.volume(), Path(__file__).parent
        self.write(volume, 1)
        done = rig.run(
            str(Path(rig.SETTINGS["root"], "test/vm/run.sh")),
            *("--timeout", "840", "--share", "/usr", str(here / "guest.sh")),
            multipath_settings(),
            (here / "guest.py").read_text(),
            f"http://127.0.0.1:{listener.getsockname()[1]}",
            rig.SETTINGS["control"],
            volume,
            *rig.SETTINGS["portals"],
        )
        print(done.stdout, done.stderr, file=sys.stderr)
        self.assertEqual(done.returncode, 0)
        self.use(volume, "read -P 2 1M 1M", "read -P 3 2M 1M", "read -P 4 2047M 1M")
        self.delete("volume", volume)
        self.nothing_left()
