package metaserver_test

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// reportDisks sends a report of the machine with an index.
func (c *cluster) reportDisks(machine int, r *metav1.ReportDisksRequest) *metav1.ReportDisksReply {
	c.t.Helper()
	client := c.Dial(must(trust.Open(c.Machines[machine].IdentityDir, trust.Chunkserver, nil))(c.t))
	return must(client.Trust().ReportDisks(c.t.Context(), r))(c.t)
}

// expectDiskOn checks which chunkserver the cluster finds on a device of the last machine.
func (c *cluster) expectDiskOn(uuid, serial string, want uint64) {
	c.t.Helper()
	device := &metav1.OtherDevice{Device: "/dev/sdx", Uuid: uuid, Serial: serial, Model: testcluster.DriveModel}
	reply := c.reportDisks(len(c.Machines)-1, &metav1.ReportDisksRequest{Devices: []*metav1.OtherDevice{device}})
	if got := reply.GetChunkserverByUuid()[uuid]; got != want {
		c.t.Errorf("the device with the UUID %q and the serial number %q has disk %d, want %d", uuid, serial, got, want)
	}
}

// TestDiskUUIDs: the cluster learns the UUID of a disk from its own machine, also after it has moved, and keeps it.
func TestDiskUUIDs(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Chunkservers: 3})
		c.Machines[0].RunDiskAgentWithoutUUIDs().Stop()
		report := func(machine int, uuid string, missing bool) {
			c.reportDisks(machine, &metav1.ReportDisksRequest{Disks: []*metav1.ReportedDisk{{Chunkserver: 1, Uuid: uuid, Missing: missing}}})
		}
		report(1, "first", false) // not its machine
		c.expectDiskOn("first", "", 0)
		c.expectDiskOn("first", "OTHER", 0)
		c.expectDiskOn("first", "DISK-1", 1) // its record has no UUID
		volume := &metav1.OtherDevice{Device: "/dev/vg/guest", Uuid: "guest", Serial: "DISK-1", Model: testcluster.DriveModel, Part: true}
		if found := c.reportDisks(0, &metav1.ReportDisksRequest{Devices: []*metav1.OtherDevice{volume}}).GetChunkserverByUuid(); len(found) > 0 {
			t.Errorf("a logical volume on the drive of a disk counts as that disk: %v", found)
		}

		report(0, "first", true)
		c.expectDiskOn("first", "", 1)
		c.expectDiskOn("reformatted", "DISK-1", 0)

		report(0, "second", true)
		c.expectDiskOn("second", "", 0)
		report(0, "second", false)
		c.expectDiskOn("first", "", 0)

		c.Chunkservers[0].Stop()
		c.Chunkservers[0].Start()
		time.Sleep(5 * time.Second)
		c.restart()
		c.expectDiskOn("second", "", 1)
	})
}

// TestUnknownDataNeedsErase: such a drive is no replacement, and is formatted only with erase. The cluster still
// recognizes the disk that it has replaced.
func TestUnknownDataNeedsErase(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, agents := withAgents(t)
		agents[1].PlugDevice(&metav1.OtherDevice{Serial: "RAW", UnknownData: true, Reason: "has unknown data"})
		agents[1].Plug("BLANK")
		time.Sleep(3 * time.Second)
		list := must(c.Admin.ListDisks(t.Context(), &metav1.ListDisksRequest{}))(t)
		proposed := apistate.Replacements(c.listedDisk(2), list.GetDevices())
		if len(proposed) != 1 || proposed[0].GetSerial() != "BLANK" {
			t.Errorf("the replacements are %v", proposed)
		}
		_, err := c.addDrive(&metav1.AddDiskRequest{Serial: "RAW", Replaces: 2})
		wantCode(t, err, codes.FailedPrecondition, "add --erase")
		must(c.addDrive(&metav1.AddDiskRequest{Serial: "RAW", Replaces: 2, Erase: true}))(t)
		c.awaitDisk(2, "")
		c.restart()
		c.expectDiskOn("uuid-of-DISK-2", "", 2)
	})
}
