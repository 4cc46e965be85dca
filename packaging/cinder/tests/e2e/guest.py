"""Does in the test VM what Nova does on a compute node, with the real os-brick."""

import json
import mmap
import os
import subprocess
import sys
import time
import urllib.request
import uuid
from pathlib import Path

from os_brick import privileged
from os_brick.initiator import connector
from os_brick.initiator.connectors import iscsi
from oslo_concurrency import lockutils

CINDER, CONTROL, VOLUME, *PORTALS = sys.argv[1:]
MIB = 1 << 20


def api(method, url, body=None):
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(
        url, body and json.dumps(body).encode(), headers, method=method
    )
    with urllib.request.urlopen(request, timeout=180) as response:
        text = response.read()
    return json.loads(text) if text.startswith(b"{") else None


def eventually(event, check):
    deadline = time.monotonic() + 180
    while not check():
        assert time.monotonic() < deadline, f"timed out: {event}"
        time.sleep(0.5)
    print(event)


def output(*command):
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def paths():
    """Return the priority and portal of each working path, the preferred one first."""
    lines = output("multipathd", "show", "paths", "raw", "format", "%d %p %t %T %m")
    found = []
    for name, priority, *states, device in map(str.split, lines.splitlines()):
        # mpatha is the VM's other storage.
        if states == ["active", "ready"] and device != "mpatha":
            session = Path("/sys/block", name, "device").resolve().parents[1]
            (port,) = session.glob("connection*/iscsi_connection/*/persistent_port")
            found.append((int(priority), f"127.0.0.1:{port.read_text().strip()}"))
    return sorted(found, reverse=True)


def transfer(device, offset, byte, write):
    """Write or check one MiB, without the page cache."""
    fd, buffer = os.open(device, os.O_RDWR | os.O_DIRECT), mmap.mmap(-1, MIB)
    if write:
        buffer.write(bytes([byte]) * MIB)
        assert os.pwritev(fd, [buffer], offset * MIB) == MIB
    else:
        assert os.preadv(fd, [buffer], offset * MIB) == MIB
        assert buffer.read() == bytes([byte]) * MIB
    os.close(fd)


def main():
    privileged.default.set_client_mode(False)  # this process is root
    lockutils.set_defaults("/run/lock")
    eventually(
        "multipathd runs", lambda: "pid" in output("multipathd", "show", "daemon")
    )
    # The VM lacks the tools that the properties of other protocols need.
    properties = iscsi.ISCSIConnector.get_connector_properties("")
    properties.update(host="compute", multipath=True)
    fields = {"volume_uuid": VOLUME, "instance_uuid": str(uuid.uuid4())}
    body = {"attachment": {**fields, "connector": properties}}
    attachment = api("POST", f"{CINDER}/attachments", body)["attachment"]
    url, info = (
        f"{CINDER}/attachments/{attachment['id']}",
        attachment["connection_info"],
    )
    brick = connector.InitiatorConnector.factory(
        info["driver_volume_type"], "", use_multipath=True
    )
    device = brick.connect_volume(info)
    api("POST", f"{url}/action", {"os-complete": None})
    print(device, output("multipath", "-ll"), sep="\n")
    assert device["multipath_id"] == "3" + info["target_iqn"].rpartition(".")[2]
    eventually("two paths", lambda: [priority for priority, _ in paths()] == [50, 10])
    transfer(device["path"], 1023, 1, write=False)
    transfer(device["path"], 1, 2, write=True)

    gateway = f"gateway-{PORTALS.index(paths()[0][1]) + 1}"
    api("POST", f"{CONTROL}/kill/{gateway}")
    transfer(device["path"], 2, 3, write=True)
    transfer(device["path"], 1, 2, write=False)
    eventually(f"I/O has continued without {gateway}", lambda: len(paths()) == 1)
    api("POST", f"{CONTROL}/start/{gateway}")
    eventually("its path is back", lambda: len(paths()) == 2)

    volume = f"{CINDER}/volumes/{VOLUME}"
    api("POST", f"{volume}/action", {"os-extend": {"new_size": 2}})
    eventually("extended", lambda: api("GET", volume)["volume"]["size"] == 2)
    assert brick.extend_volume(info) == 2048 * MIB
    transfer(device["path"], 2047, 4, write=True)

    brick.disconnect_volume(info, device)
    api("DELETE", url)
    left = "{ ls /sys/class/iscsi_session; dmsetup ls; } | /run/neighbour omit"
    assert not output("sh", "-c", left)
    print("detached")


main()
