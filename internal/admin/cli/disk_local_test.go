package cli

import (
	"syscall"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
)

func machineWithDisk() (*machine.Config, machine.Disk) {
	cfg := machine.Default()
	cfg.Name = "m1"
	cfg.Zone = "m1"
	cfg.Address = "192.0.2.1"
	cfg.Disks = []machine.Disk{{Number: 1, Dir: "/srv/d1"}}
	return cfg, cfg.Disks[0]
}

func chunkserverAt(id uint64, address, name, dir string) *metav1.Chunkserver {
	return &metav1.Chunkserver{Id: id, Address: address, State: metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN, Location: &metav1.DiskLocation{
		Machine: name, Dir: dir, Device: "/dev/sdb", Drives: []*metav1.Drive{{Serial: "OLD"}},
	}}
}

// TestChunkserverOfDisk: "disk remove PATH" drains the chunkserver that this function returns.
func TestChunkserverOfDisk(t *testing.T) {
	cfg, d := machineWithDisk()
	here := chunkserverAt(1, "192.0.2.1:7500", "m1", "/srv/d1")
	moved := chunkserverAt(1, "192.0.2.2:7500", "m2", "/srv/d1")
	successor := chunkserverAt(5, "192.0.2.1:7500", "m1", "/srv/d1")
	for name, c := range map[string]struct {
		cluster      []*metav1.Chunkserver
		onDisk, want uint64
	}{
		"unreadable disk":            {[]*metav1.Chunkserver{here}, 0, 1},
		"moved to another machine":   {[]*metav1.Chunkserver{moved}, 0, 0},
		"copy of another disk":       {[]*metav1.Chunkserver{moved}, 1, 0},
		"replaced before":            {[]*metav1.Chunkserver{here, successor}, 0, 5},
		"the former disk is back":    {[]*metav1.Chunkserver{here, successor}, 1, 1},
		"dead before a new address":  {[]*metav1.Chunkserver{chunkserverAt(1, "192.0.2.9:7500", "m1", "/srv/d1")}, 0, 1},
		"no certificate":             {[]*metav1.Chunkserver{chunkserverAt(1, "192.0.2.1:7500", "host", "/srv/d1")}, 0, 1},
		"dead before an upgrade":     {[]*metav1.Chunkserver{{Id: 1, Address: "192.0.2.1:7500"}}, 0, 1},
		"another disk had this port": {[]*metav1.Chunkserver{chunkserverAt(1, "192.0.2.1:7500", "m1", "/srv/d2")}, 0, 0},
	} {
		if got := setup.ChunkserverOfDisk(&metav1.ClusterStatusReply{Chunkservers: c.cluster}, cfg, d, c.onDisk); got.GetId() != c.want {
			t.Errorf("%s: chunkserver %d, want %d", name, got.GetId(), c.want)
		}
	}
}

// TestListedDisk: a disk that has gone keeps its serial number, and one that is present shows its own.
func TestListedDisk(t *testing.T) {
	cfg, d := machineWithDisk()
	cluster := &metav1.ClusterStatusReply{Chunkservers: []*metav1.Chunkserver{chunkserverAt(4, "192.0.2.1:7500", "m1", "/srv/d1")}}
	running := &machine.State{Running: true, Daemons: []*metav1.DaemonStatus{{Name: d.Name(), State: apistate.ProcessRunning}}}
	present := blockdev.Location{Device: "/dev/sdc", Drives: []blockdev.Drive{{Serial: "NOW"}}}
	sound := disks.State{Location: present, Owner: chunkserver.DirOwner{ID: 4}}
	for _, c := range []struct {
		disk          disks.State
		service       *machine.State
		cluster       *metav1.ClusterStatusReply
		state, serial string
	}{
		{sound, running, nil, "up", "NOW"},
		{sound, &machine.State{}, cluster, "stopped", "NOW"},
		{sound, nil, cluster, "unknown", "NOW"},
		{disks.State{Missing: true}, running, cluster, "missing", "OLD"},
		{disks.State{Err: syscall.EIO}, running, cluster, "failed", "OLD"},
		{disks.State{Err: syscall.EIO, Location: present}, running, cluster, "failed", "NOW"},
	} {
		if o := newLocalDiskOut(cfg, d, c.disk, c.service, c.cluster); o.Chunkserver != 4 || o.State != c.state || o.Serial != c.serial {
			t.Errorf("%+v, want %s with serial %s", o, c.state, c.serial)
		}
	}
}
