"""Runs Cinder's API, scheduler and volume manager in this process, on SQLite.

test/platforms/openstack_test.go starts the cluster and installs the driver. The
services use oslo.messaging's in-memory transport. Keystone, Nova and Glance are absent.
"""

import eventlet

eventlet.monkey_patch()

import configparser
import functools
import json
import os
import re
import subprocess
import time
import unittest
import urllib.request
import uuid
import warnings
from pathlib import Path
from unittest import mock

from cinder import objects

objects.register_all()

import webob
from cinder import context, rpc, service
from cinder.api.middleware import fault
from cinder.api.openstack import api_version_request
from cinder.api.v3 import router
from cinder.common import config
from cinder.db import migration
from oslo_log import log

SETTINGS = json.loads(os.environ["E2E_SETTINGS"])
DIR = Path(SETTINGS["dir"])
PAGE = (Path(SETTINGS["root"]) / "docs/openstack.md").read_text()
PROJECT, USER = uuid.uuid4().hex, uuid.uuid4().hex
HOST = "node@ashlar#default"
MIB, GIB = 1 << 20, 1 << 30
OWNER = "cinder.ashlar.dev/id"
# Nothing in Cinder's log may contain these.
SECRETS = set()


def run(*args, check=False):
    return subprocess.run(
        args, capture_output=True, text=True, timeout=900, check=check
    )


def ashlar(command):
    """Run an administrator's command."""
    done = run(SETTINGS["binary"], *command.split())
    assert done.returncode == 0, f"ashlar {command}: {done.stderr}"
    return done.stdout


def ashlar_json(command):
    return json.loads(ashlar(command + " -o json"))


def daemon(action, role):
    urllib.request.urlopen(f"{SETTINGS['control']}/{action}/{role}", b"", 180).close()


def eventually(event, check):
    deadline = time.monotonic() + 180
    while not (result := check()):
        assert time.monotonic() < deadline, f"timed out: {event}"
        time.sleep(0.25)
    return result


def new_token(flags=""):
    command = re.search(r"ashlar (user create cinder .*?) >", PAGE)[1]
    token = ashlar(f"{command} {flags}")
    SECRETS.add(token.strip())
    (DIR / "token").write_text(token)


def write_configuration():
    """Write the page's cinder.conf, with this cluster's addresses."""
    conf = configparser.ConfigParser(interpolation=None)
    conf.read_string(re.search(r"```ini\n(.*?)```", PAGE, re.DOTALL)[1])
    conf.read_dict(
        {
            "DEFAULT": {
                "host": "node",
                "my_ip": "127.0.0.1",
                "transport_url": "fake:/",
                "auth_strategy": "noauth",
                "state_path": DIR,
                "log_file": DIR / "cinder.log",
                "quota_volumes": -1,
                "quota_snapshots": -1,
                "quota_gigabytes": -1,
                "rpc_response_timeout": 180,
            },
            "database": {
                "connection": f"sqlite:///{DIR}/cinder.sqlite",
                "sqlite_synchronous": False,
            },
            "oslo_concurrency": {"lock_path": DIR},
            "ashlar": {
                "ashlar_api": ",".join(SETTINGS["consoles"]),
                "ashlar_api_fingerprints": ",".join(SETTINGS["fingerprints"]),
                "ashlar_token_file": DIR / "token",
            },
        }
    )
    with (DIR / "cinder.conf").open("w") as file:
        conf.write(file)


class Cloud:
    def __init__(self):
        new_token()
        write_configuration()
        config.CONF(["--config-file", str(DIR / "cinder.conf")], project="cinder")
        log.setup(config.CONF, "cinder")
        migration.db_sync()
        rpc.init(config.CONF)
        self.nova = mock.patch("cinder.compute.API").start().return_value
        self.scheduler = self.start("cinder-scheduler", host="node")
        self.manager = self.start(
            "cinder-volume",
            host="node@ashlar",
            service_name="ashlar",
            coordination=True,
        )
        self.driver = self.manager.driver
        assert self.driver.initialized, "the driver has not started"
        self.api = fault.FaultWrapper(router.APIRouter.factory({}))

    @staticmethod
    def start(binary, **options):
        # Without periodic tasks, the tests decide when statistics are reported.
        server = service.Service.create(binary=binary, periodic_interval=0, **options)
        server.start()
        return server.manager

    def report(self):
        """Send the statistics to the scheduler, and return those of the pool."""
        admin = context.get_admin_context()
        before = self.scheduler.driver.host_manager.service_states.get("node@ashlar")
        self.manager.publish_service_capabilities(admin)
        states = self.scheduler.driver.host_manager.service_states
        eventually("the report", lambda: states.get("node@ashlar") is not before)
        return states["node@ashlar"]["pools"][0]

    def __call__(self, environ, start_response):
        """Serve the API as to an administrator with a service token."""
        environ["cinder.context"] = context.RequestContext(
            USER, PROJECT, roles=["admin", "member", "reader"], overwrite=False
        )
        environ["cinder.context"].service_roles = ["service"]
        version = api_version_request.max_api_version().get_string()
        environ["HTTP_OPENSTACK_API_VERSION"] = f"volume {version}"
        environ["SCRIPT_NAME"] = "/v3"
        environ["PATH_INFO"] = f"/{PROJECT}{environ['PATH_INFO']}"
        return self.api(environ, start_response)


@functools.cache
def cloud():
    return Cloud()


def connector(host, device="vdb"):
    return {
        "host": host,
        "initiator": f"iqn.2026-11.dev.ashlar.test:{host.lower()}",
        "multipath": True,
        "mountpoint": f"/dev/{device}",
    }


def qemu_options(host, info, path=0):
    """Return the --object and the image options that log in as host."""
    SECRETS.add(info["auth_password"])
    secret = DIR / "secret"
    secret.write_text(info["auth_password"])
    options = {
        "driver": "iscsi",
        "transport": "tcp",
        "portal": info["target_portals"][path],
        "target": info["target_iqns"][path],
        "lun": info["target_luns"][path],
        "initiator-name": connector(host)["initiator"],
        "user": info["auth_username"],
        "password-secret": "chap",
    }
    image = "driver=raw," + ",".join(f"file.{k}={v}" for k, v in options.items())
    return f"--object=secret,id=chap,file={secret}", image


def qemu_io(host, info, *commands, path=0):
    secret, image = qemu_options(host, info, path)
    commands = [word for command in commands for word in ("-c", command)]
    return run("qemu-io", secret, *commands, "--image-opts", image)


class Case(unittest.TestCase):
    """Acts as an OpenStack user through the REST API, and as hosts through QEMU."""

    def setUp(self):
        warnings.simplefilter("ignore")
        self.cloud = cloud()
        eventually("free space", lambda: self.cloud.report()["free_capacity_gb"])
        self.before = self.names()

    def request(self, method, path, body=None):
        request = webob.Request.blank(path, method=method)
        if body is not None:
            request.content_type, request.json = "application/json", body
        return request.get_response(self.cloud)

    def api(self, method, path, body=None):
        response = self.request(method, path, body)
        self.assertLess(response.status_int, 300, f"{method} {path}: {response.text}")
        return response.json if response.body.startswith(b"{") else None

    def settled(self, kind, key, status="available"):
        """Wait until an operation has ended. The status None means deleted."""

        def ended():
            response = self.request("GET", f"/{kind}s/{key}")
            found = {"status": None}
            if response.status_int != 404:
                found = response.json[kind]
            now = found["status"] or ""
            return (now.startswith("error") or not now.endswith("ing")) and found

        found = eventually(f"{kind} {key} becomes {status}", ended)
        self.assertEqual(found["status"], status, found)
        return found

    def new(self, kind, status="available", **fields):
        key = self.api("POST", f"/{kind}s", {kind: fields})[kind]["id"]
        self.settled(kind, key, status)
        return key

    def volume(self, size=1, **fields):
        return self.new("volume", size=size, **fields)

    def snapshot(self, volume, **fields):
        return self.new("snapshot", volume_id=volume, **fields)

    def action(self, volume, name, body, status="available"):
        self.api("POST", f"/volumes/{volume}/action", {name: body})
        return self.settled("volume", volume, status)

    def delete(self, kind, *keys):
        for key in keys:
            self.api("DELETE", f"/{kind}s/{key}")
            self.settled(kind, key, None)

    def volume_type(self, extra_specs=None, **qos):
        fields = {"name": uuid.uuid4().hex, "extra_specs": extra_specs or {}}
        key = self.api("POST", "/types", {"volume_type": fields})["volume_type"]["id"]
        if qos:
            body = {"qos_specs": {"name": key, "consumer": "back-end", **qos}}
            specs = self.api("POST", "/qos-specs", body)["qos_specs"]["id"]
            self.api("GET", f"/qos-specs/{specs}/associate?vol_type_id={key}")
        return key

    def reserve(self, volume, instance=None):
        fields = {"volume_uuid": volume, "instance_uuid": instance or str(uuid.uuid4())}
        reply = self.api("POST", "/attachments", {"attachment": fields})
        return reply["attachment"]["id"]

    def attach(self, volume, host="a", device="vdb", instance=None):
        """Attach as Nova does, and return the connection info."""
        path = f"/attachments/{self.reserve(volume, instance)}"
        body = {"attachment": {"connector": connector(host, device)}}
        info = self.api("PUT", path, body)["attachment"]["connection_info"]
        self.api("POST", f"{path}/action", {"os-complete": None})
        return info

    def detach(self, info):
        self.api("DELETE", f"/attachments/{info['attachment_id']}")

    def io(self, host, info, *commands, path=0):
        done = qemu_io(host, info, *commands, path=path)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def fenced(self, host, info):
        done = qemu_io(host, info, "write -P 99 0 4k")
        self.assertNotEqual(done.returncode, 0)
        self.assertIn("Failed to log in", done.stderr)

    def use(self, volume, *commands):
        info = self.attach(volume)
        out = self.io("a", info, *commands)
        self.detach(info)
        return out

    def write(self, volume, byte):
        """Write to the start and to the end of the first GiB."""
        self.use(volume, f"write -P {byte} 0 64k", f"write -P {byte} 1023M 1M")

    def holds(self, volume, byte, size=1):
        reads = [f"read -P {byte} 0 64k", f"read -P {byte} 1023M 1M"]
        zeroes = ["read -P 0 64k 64k", f"read -P 0 {size * 1024 - 2}M 1M"]
        self.assertIn(f"\n{size} GiB\n", self.use(volume, *reads, *zeroes, "length"))

    def show(self, volume):
        """Return the volume as the cluster has it."""
        return self.call("ShowVolume", name=f"cinder-volume-{volume}")

    def call(self, method, **request):
        return self.cloud.driver._cluster.call(method, request)

    def names(self):
        """Return the names of the cluster's volumes, snapshots and targets."""
        volumes = self.call("ListVolumes").get("volumes", [])
        snapshots = self.call("ListSnapshots").get("snapshots", [])
        live = [x for x in volumes + snapshots if not x["state"].endswith("DELETING")]
        targets = self.call("ListTargets").get("targets", [])
        return {x.get("name") for x in live} | {t["iqn"] for t in targets}

    def nothing_left(self):
        self.assertEqual(self.names(), self.before)
        text = (DIR / "cinder.log").read_text()
        self.assertFalse([secret for secret in SECRETS if secret in text])

    def reason(self, kind, key):
        """Return the error that the user finds among the properties."""
        found = self.api("GET", f"/{kind}s/{key}")[kind]
        return found["metadata"].get("ashlar_error", "").partition(" ")[2]

    def messages(self, key):
        found = self.api("GET", f"/messages?resource_uuid={key}")["messages"]
        return "\n".join(message["user_message"] for message in found)
