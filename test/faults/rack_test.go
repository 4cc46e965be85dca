//go:build e2e

package faults

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// rack is a fleet whose chunkservers come and go, each on a small file system of its own. It starts with etcd, two
// metaservers and the gateway on g1, and is not closed.
type rack struct {
	*fleet
	disks []*rackDisk
}

// rackDisk is a chunkserver of a rack, and the place of its disk.
type rackDisk struct {
	// name is the daemon's name in the fleet, dir its data directory.
	name, dir string
	zone      string
	// size is that of the file system, in bytes.
	size int64
}

// newRack starts a rack without chunkservers.
func newRack(t *testing.T) *rack {
	r := &rack{fleet: planFleet(t)}
	for _, name := range []string{"m1/metaserver", "m2/metaserver"} {
		r.configure(name, []string{"copyset-settle: 2s"})
	}
	for _, name := range control {
		r.start(name)
	}
	r.start("g1/gateway")
	return r
}

// configure writes the configuration of a daemon. A setting replaces an earlier line with the same key.
func (r *rack) configure(name string, settings []string) {
	lines := strings.Split(strings.TrimSpace(r.config(name, r.daemons[name])), "\n")
	for _, s := range settings {
		key, _, _ := strings.Cut(s, ":")
		lines = append(slices.DeleteFunc(lines, func(l string) bool { return strings.HasPrefix(l, key+":") }), s)
	}
	e2e.Must(r.t, os.WriteFile(r.path(name+".yaml"), []byte(strings.Join(lines, "\n")+"\n"), 0o600))
}

// addDisk starts a chunkserver on a new machine, with a file system of size bytes. e2e.DiskSize is a good size.
func (r *rack) addDisk(zone string, size int64) *rackDisk {
	r.t.Helper()
	machine := fmt.Sprintf("d%d", len(r.disks)+1)
	d := &rackDisk{name: machine + "/chunkserver", dir: r.path(machine + "/chunkserver"), zone: zone, size: size}
	r.daemons[d.name] = &process{
		machine: machine, kind: "chunkserver", listen: freeport.Address(r.t), admin: freeport.Address(r.t), binary: e2e.Binary(r.t),
	}
	r.disks = append(r.disks, d)
	e2e.MountSized(r.t, d.dir, size)
	r.startDisk(d)
	return d
}

// startDisk starts a chunkserver with its current zone, and waits until it is ready.
func (r *rack) startDisk(d *rackDisk) {
	r.t.Helper()
	r.configure(d.name, []string{
		"zone: " + d.zone, "log-bytes: 268435456", "reserve-bytes: 100663296", "capacity-bytes: 1073741824", "checkpoint-every: 1s",
	})
	r.start(d.name)
}

// unmount kills a chunkserver and leaves its mount point empty. The returned function mounts the disk again.
func (r *rack) unmount(d *rackDisk) (mount func()) {
	r.t.Helper()
	r.kill(d.name)
	aside, err := os.MkdirTemp(r.dir, "unmounted")
	e2e.Must(r.t, err)
	e2e.Must(r.t, syscall.Mount(d.dir, aside, "", syscall.MS_BIND, ""))
	e2e.UnmountAtEnd(r.t, aside)
	e2e.Must(r.t, syscall.Unmount(d.dir, syscall.MNT_DETACH))
	return func() {
		r.t.Helper()
		r.kill(d.name)
		if err := syscall.Unmount(d.dir, syscall.MNT_DETACH); !errors.Is(err, syscall.EINVAL) { // EINVAL: nothing is mounted
			e2e.Must(r.t, err)
		}
		e2e.Must(r.t, syscall.Mount(aside, d.dir, "", syscall.MS_BIND, ""))
		e2e.Must(r.t, syscall.Unmount(aside, syscall.MNT_DETACH))
	}
}

// run runs a command that has to succeed, and returns its stdout.
func (r *rack) run(format string, args ...any) string {
	r.t.Helper()
	return r.on("m1", fmt.Sprintf(format, args...))
}

// volume creates a volume as soon as there are copysets, maps it to a target of its own, and returns a client.
func (r *rack) volume(name, size string) *load.Client {
	r.t.Helper()
	r.await("volume "+name+" is created", func() bool { return r.command("m1", "volume create "+name+" --size "+size).Run() == nil })
	return r.export(name)
}

// export maps a volume to a target of its own, and returns a client.
func (r *rack) export(name string) *load.Client {
	r.t.Helper()
	host := initiator.Config{Target: "iqn.2026-11.dev.ashlar.test:" + name, Name: "iqn.2026-11.dev.ashlar.test:load"}
	r.run("target create %s", host.Target)
	r.run("target map %s --lun 0 --volume %s", host.Target, name)
	r.run("target allow %s --no-chap --initiator %s", host.Target, host.Name)
	return load.NewClient(host, r.daemons["g1/gateway"].listen)
}

// rackStatus is a part of the output of "cluster status".
type rackStatus struct {
	Healthy  bool
	Problems []string
	Notes    []string
	Alarms   []struct{ ID, Text, Remedy string }

	Chunkservers []struct {
		ID             uint64
		Address, State string
		Capacity       uint64 `json:"capacity_bytes"`
		Used           uint64 `json:"used_bytes"`
	}
}

// status returns the cluster's status as soon as a metaserver responds.
func (r *rack) status() (s rackStatus) {
	r.t.Helper()
	r.await("a metaserver responds", func() bool {
		out, _ := r.command("m1", "cluster status -o json").Output()
		return json.Unmarshal(out, &s) == nil
	})
	return s
}

// awaitStatus waits until the status meets a condition, and returns that status.
func (r *rack) awaitStatus(event string, limit time.Duration, happened func(rackStatus) bool) rackStatus {
	r.t.Helper()
	for began := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		s := r.status()
		if happened(s) {
			return s
		}
		if e2e.Elapsed(began) > limit {
			r.t.Fatalf("not within %v: %s\n%s%s", limit, event, r.run("cluster status --verbose"), r.run("cluster tasks"))
		}
	}
}

// id returns the id of the newest chunkserver that has run in a disk's place.
func (r *rack) id(d *rackDisk) (id uint64) {
	r.t.Helper()
	for _, c := range r.status().Chunkservers {
		if c.Address == r.daemons[d.name].listen {
			id = max(id, c.ID)
		}
	}
	return id
}
