"""Writes and verifies data in a node of TestOCFS2.

files NAME              write files, and append their names to a log of all writers
verify NAME COUNT       check that writer's first COUNT files, and the log
counter NAME DEV BLOCK  write 1, 2, 3... to one 4 KiB block

A writer runs until /run/stop exists. It prints "@ NAME wrote N." when N writes are
durable, and at its end "@ NAME stopped." or "@ NAME failed at N: ERRNO".
"""

import errno
import fcntl
import itertools
import mmap
import os
import random
import sys
import time

ROOT = "/srv/shared"


def content(file):
    generator = random.Random(file)
    return generator.randbytes(generator.randrange(1, 128 << 10))


def append(file, data):
    with open(f"{ROOT}/{file}", "ab") as f:
        # OCFS2 appends at the size that this node saw last, so O_APPEND is not enough.
        fcntl.flock(f, fcntl.LOCK_EX)
        f.seek(0, os.SEEK_END)
        f.write(data)
        f.flush()
        os.fsync(f.fileno())


def repeat(name, pause, write):
    for n in itertools.count(1):
        if os.path.exists("/run/stop"):
            print(f"@ {name} stopped.", flush=True)
            return
        try:
            write(n)
        except OSError as error:
            print(f"@ {name} failed at {n}: {errno.errorcode[error.errno]}", flush=True)
            return
        print(f"@ {name} wrote {n}.", flush=True)
        time.sleep(pause)


def files(name):
    def write(n):
        file = f"{name}.{n}"
        append(file, content(file))
        append("log", f"{file}\n".encode())

    repeat(name, 2, write)


def verify(name, count):
    want = [f"{name}.{n + 1}" for n in range(int(count))]
    for file in want:
        with open(f"{ROOT}/{file}", "rb") as f:
            if f.read() != content(file):
                sys.exit(f"{file} has wrong data")
    with open(f"{ROOT}/log") as f:
        logged = [line for line in f.read().split("\n") if line.startswith(f"{name}.")]
    if logged[: len(want)] != want:
        sys.exit(f"the log has {logged}, want {count} files in order")


def counter(name, device, block):
    fd = os.open(device, os.O_WRONLY | os.O_DIRECT)
    aligned = mmap.mmap(-1, 4096)

    def write(n):
        aligned[:] = b"%-4096d" % n
        os.pwrite(fd, aligned, int(block) * 4096)

    repeat(name, 0.5, write)


{"files": files, "verify": verify, "counter": counter}[sys.argv[1]](*sys.argv[2:])
