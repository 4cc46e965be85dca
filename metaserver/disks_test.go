package metaserver_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// withAgents starts a closed cluster of three machines, each with one disk and a disk agent.
func withAgents(t *testing.T, settings ...setting) (*cluster, []*testcluster.DiskAgent) {
	t.Helper()
	c := newCluster(t, testcluster.Config{Chunkservers: 3}, settings...)
	var agents []*testcluster.DiskAgent
	for _, m := range c.Machines {
		agents = append(agents, m.RunDiskAgent())
	}
	c.AwaitStatus("leaders", time.Minute, func(s *metav1.ClusterStatusReply) bool {
		leaders := uint32(0)
		for _, chunkserver := range s.GetChunkservers() {
			leaders += chunkserver.GetLeaders()
		}
		return s.GetHealthy() && leaders == s.GetCopysets()
	})
	return c, agents
}

// listedDisk returns a disk, or nil if there is none with the id.
func (c *cluster) listedDisk(id uint64) *metav1.Disk {
	c.t.Helper()
	for _, d := range must(c.Admin.ListDisks(c.t.Context(), &metav1.ListDisksRequest{}))(c.t).GetDisks() {
		if d.GetId() == id {
			return d
		}
	}
	return nil
}

// awaitDisk waits until a disk is in a state, or for "" until it is gone.
func (c *cluster) awaitDisk(id uint64, state string) {
	c.t.Helper()
	c.Await(fmt.Sprintf("disk %d in the state %q", id, state), 3*time.Minute, func() error {
		if d := c.listedDisk(id); d.GetState() != state {
			return fmt.Errorf("it is %v", d)
		}
		return nil
	})
}

// addDrive repeats AddDisk while it is pending.
func (c *cluster) addDrive(r *metav1.AddDiskRequest) (reply *metav1.AddDiskReply, err error) {
	c.t.Helper()
	if r.GetId() == "" {
		r.Id = rand.Text()
	}
	c.Await("the end of AddDisk", time.Minute, func() error {
		if reply, err = c.Admin.AddDisk(c.t.Context(), r); reply.GetPending() {
			return fmt.Errorf("it is pending: %s", reply.GetStep())
		}
		return nil
	})
	return reply, err
}

func (c *cluster) removeDisk(id uint64) (*metav1.Disk, error) {
	return c.Admin.RemoveDisk(c.t.Context(), &metav1.RemoveDiskRequest{Id: id})
}

func awaitUse(c *cluster, a *testcluster.DiskAgent, id uint64, state, machine string) {
	c.t.Helper()
	c.Await("the use "+state, time.Minute, func() error {
		if u := a.Use(id); u.GetState() != state || u.GetMachine() != machine {
			return fmt.Errorf("it is %v", u)
		}
		return nil
	})
}

// TestAddDiskAwaitsAgent: an agent that is slow to find a new metaserver does not fail an addition, but one that stays away does.
func TestAddDiskAwaitsAgent(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, agents := withAgents(t)
		agents[1].Plug("NEW")
		agents[1].Stop()
		agents[2].Stop()
		c.restart()
		time.Sleep(15 * time.Second)
		request := &metav1.AddDiskRequest{Machine: "machine-2", Serial: "NEW", Id: "x"}
		if reply := must(c.Admin.AddDisk(t.Context(), request))(t); !reply.GetPending() {
			t.Errorf("the reply is %v", reply)
		}
		agents[1].Start()
		must(c.addDrive(request))(t)
		_, err := c.addDrive(&metav1.AddDiskRequest{Machine: "machine-3", Serial: "OTHER"})
		wantCode(t, err, codes.FailedPrecondition, "does not report")
	})
}

// TestReplaceDisk: a replacement is validated first, is audited once, and continues through changes of the metaserver.
func TestReplaceDisk(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, agents := withAgents(t)
		_, err := c.removeDisk(2)
		wantCode(t, err, codes.FailedPrecondition, "nowhere to go")
		agents[1].Plug("NEW")
		agents[1].PlugDevice(&metav1.OtherDevice{Serial: "USED", Reason: "has partitions (sdd1)"})
		agents[0].Plug("TWIN")
		agents[2].Plug("TWIN")
		time.Sleep(3 * time.Second)
		for _, refused := range []struct {
			request *metav1.AddDiskRequest
			code    codes.Code
			text    string
		}{
			{&metav1.AddDiskRequest{Serial: "a\nb"}, codes.InvalidArgument, "not a serial number"},
			{&metav1.AddDiskRequest{Serial: "NEW", Id: strings.Repeat("x", 65)}, codes.InvalidArgument, "1 to 64 bytes"},
			{&metav1.AddDiskRequest{Serial: "NEW", Machine: "machine-9"}, codes.NotFound, "no machine"},
			{&metav1.AddDiskRequest{Serial: "NEW", Machine: "machine-1"}, codes.NotFound, "no drive with the serial number NEW on machine-1"},
			{&metav1.AddDiskRequest{Serial: "USED"}, codes.FailedPrecondition, "has partitions"},
			{&metav1.AddDiskRequest{Serial: "TWIN"}, codes.FailedPrecondition, "several devices"},
			{&metav1.AddDiskRequest{Serial: "NEW", Pool: "fast"}, codes.NotFound, "no pool"},
			{&metav1.AddDiskRequest{Serial: "NEW", Replaces: 9}, codes.NotFound, "no disk 9"},
			{&metav1.AddDiskRequest{Serial: "NEW", Replaces: 2, Pool: "fast"}, codes.InvalidArgument, "cannot take its data"},
			{&metav1.AddDiskRequest{Serial: "DISK-2", Replaces: 2}, codes.FailedPrecondition, "is disk 2 of machine-2"},
		} {
			_, err := c.addDrive(refused.request)
			wantCode(t, err, refused.code, refused.text)
		}

		request := &metav1.AddDiskRequest{Serial: "NEW", Replaces: 2, Id: "x"}
		must(c.Admin.AddDisk(t.Context(), request))(t)
		c.awaitDisk(2, apistate.DiskRemoving) // without a further call
		c.restart()
		added := must(c.addDrive(request))(t)
		if d := added.GetDisk(); d.GetId() != 4 || d.GetMachine() != "machine-2" || d.GetHealth() != apistate.DriveOK || added.GetWarnings() != nil {
			t.Errorf("the reply is %v", added)
		}
		c.awaitDisk(2, "")
		c.AwaitHealthy(time.Minute)
		if c.Chunkservers[1].Running() || len(c.Chunkservers) != 4 {
			t.Errorf("the old chunkserver runs, or there are %d", len(c.Chunkservers))
		}
		awaitUse(c, agents[1], 2, apistate.UseRemoved, "")
		audit := fmt.Sprint(must(c.Client.Trust().ListAudit(t.Context(), &metav1.ListAuditRequest{}))(t))
		if n := strings.Count(audit, `"AddDisk"`); n != 1 {
			t.Errorf("%d entries in the audit log: %s", n, audit)
		}
		if again := must(c.addDrive(&metav1.AddDiskRequest{Serial: "NEW", Replaces: 2}))(t); again.GetDisk().GetId() != 4 {
			t.Errorf("the reply to a second request is %v", again)
		}
	})
}

// TestRemoveMissingDisk: a missing disk is given up immediately, unless a quorum needs it.
func TestRemoveMissingDisk(t *testing.T) {
	testenv.Slow(t)
	simulate(t, func(t *testing.T) {
		c, agents := withAgents(t)
		agents[1].Plug("NEW")
		agents[1].Pull("DISK-2")
		c.Chunkservers[2].Stop()
		c.awaitDisk(2, apistate.DiskMissing)
		c.awaitDisk(3, apistate.DiskDown)
		_, err := c.removeDisk(2)
		wantCode(t, err, codes.FailedPrecondition, "no quorum without")
		_, err = c.addDrive(&metav1.AddDiskRequest{Serial: "NEW", Replaces: 2})
		wantCode(t, err, codes.FailedPrecondition, "no quorum without")
		c.Chunkservers[2].Start()
		c.awaitDisk(3, apistate.DiskOK)

		c.Await("the removal", time.Minute, func() error {
			_, err := c.removeDisk(2)
			return err
		})
		if d := c.listedDisk(2); !d.GetReleasable() || d.GetCopysets() == 0 {
			t.Errorf("the disk is %v", d)
		}
		must(c.addDrive(&metav1.AddDiskRequest{Serial: "NEW"}))(t)
		c.awaitDisk(2, "")
		c.AwaitHealthy(time.Minute)
	})
}

// TestRemovedDiskRestoresQuorum: a disk that was given up keeps serving if it returns after another one has failed.
func TestRemovedDiskRestoresQuorum(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, agents := withAgents(t)
		agents[1].Stop()
		c.Chunkservers[1].Kill()
		c.Await("the removal", time.Minute, func() error {
			_, err := c.removeDisk(2)
			return err
		})
		agents[2].Pull("DISK-3")
		c.awaitDisk(3, apistate.DiskMissing)

		c.Chunkservers[1].Start()
		agents[1].Start()
		time.Sleep(10 * time.Second)
		if !c.Chunkservers[1].Running() {
			t.Fatalf("the disk was released, because its agent was told %v", agents[1].Use(2))
		}
		c.AwaitStatus("a quorum", time.Minute, func(s *metav1.ClusterStatusReply) bool { return s.GetCopysetsWithoutQuorum() == 0 })

		agents[1].Plug("NEW-2")
		agents[2].Plug("NEW-3")
		time.Sleep(3 * time.Second)
		must(c.addDrive(&metav1.AddDiskRequest{Serial: "NEW-2"}))(t)
		must(c.addDrive(&metav1.AddDiskRequest{Serial: "NEW-3", Replaces: 3}))(t)
		c.Await("the release of the disk", 5*time.Minute, func() error {
			if c.Chunkservers[1].Running() {
				return fmt.Errorf("its agent is told %v", agents[1].Use(2))
			}
			return nil
		})
	})
}

// TestRemoveStoppedDisk: an intact disk whose chunkserver is only stopped is not given up while its data has nowhere to go.
func TestRemoveStoppedDisk(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := withAgents(t)
		c.Chunkservers[1].Stop()
		time.Sleep(6 * time.Second)
		_, err := c.removeDisk(2)
		wantCode(t, err, codes.FailedPrecondition, "nowhere to go")
	})
}

// TestRemoveDiskWithoutAgent: a chunkserver that was started by hand becomes releasable, and is deleted once it is stopped.
func TestRemoveDiskWithoutAgent(t *testing.T) {
	testenv.Slow(t)
	simulate(t, func(t *testing.T) {
		c := threeZones(t)
		c.addDisk(2)
		time.Sleep(2 * time.Second)
		must(c.removeDisk(2))(t)
		if d := must(c.Admin.RemoveDisk(t.Context(), &metav1.RemoveDiskRequest{Id: 2, Cancel: true}))(t); d.GetState() != apistate.DiskOK {
			t.Errorf("after the cancellation, the disk is %v", d)
		}
		if d := must(c.removeDisk(2))(t); d.GetState() != apistate.DiskRemoving || d.GetReleasable() || d.GetManaged() {
			t.Errorf("the disk is %v", d)
		}
		c.Await("a releasable disk", 3*time.Minute, func() error {
			if d := c.listedDisk(2); !d.GetReleasable() || d.GetCopysets() > 0 {
				return fmt.Errorf("it is %v", d)
			}
			return nil
		})
		c.Chunkservers[1].Stop()
		c.awaitDisk(2, "")
	})
}

// TestDiskUse: a machine may use a disk only if no other machine can have it.
func TestDiskUse(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, agents := withAgents(t)
		awaitUse(c, agents[1], 2, apistate.UseAvailable, "machine-2")
		if u := agents[1].Use(2); !u.GetHere() || u.GetDir() != "/disk-2" || u.GetPool() != "default" {
			t.Errorf("its own machine is told %v", u)
		}
		agents[2].PlugDevice(&metav1.OtherDevice{Serial: "OTHER", Chunkserver: 9})
		agents[2].PlugDevice(&metav1.OtherDevice{Serial: "DISK-2", Chunkserver: 2})
		awaitUse(c, agents[2], 9, apistate.UseUnregistered, "")
		awaitUse(c, agents[2], 2, apistate.UseElsewhere, "machine-2")

		// Both have seen the disk, so machine 2 may only be cut off.
		awaitUse(c, agents[1], 2, apistate.UseElsewhere, "machine-3")
		agents[1].Stop()
		c.Chunkservers[1].Kill()
		time.Sleep(18 * time.Second)
		if u := agents[2].Use(2); u.GetState() != apistate.UseElsewhere {
			t.Errorf("machine 3 is told %v", u)
		}

		agents[1].Pull("DISK-2")
		agents[1].Start()
		awaitUse(c, agents[2], 2, apistate.UseAvailable, "machine-2")
		c.restart()
		awaitUse(c, agents[2], 2, apistate.UseUndecided, "machine-2")
		awaitUse(c, agents[2], 2, apistate.UseAvailable, "machine-2")
		if u := agents[2].Use(2); u.GetHere() || u.GetDir() != "" {
			t.Errorf("machine 3 is told %v", u)
		}
	})
}

// TestDriveMetrics: a drive's values are exported with its disk's id, and those that it does not report are absent.
func TestDriveMetrics(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Chunkservers: 1})
		c.Machines[0].RunDiskAgent().SetHealth("DISK-1", &metav1.DriveHealth{State: apistate.DriveWorn, WearPercent: new(uint32(97))})
		c.AwaitAlarm("drive-worn", time.Minute)
		var got []string
		for _, family := range must(c.meta.Metrics().Gather())(t) {
			name := strings.TrimPrefix(family.GetName(), "ashlar_metaserver_")
			if strings.HasPrefix(name, "disk_") || strings.HasPrefix(name, "drive_") {
				m := family.GetMetric()[0]
				for _, label := range m.GetLabel() {
					name += " " + label.GetValue()
				}
				got = append(got, fmt.Sprint(name, " ", m.GetGauge().GetValue()))
			}
		}
		const want = "disk_health 1 worn machine-1 1; disk_state 1 machine-1 ok 1; drive_wear_ratio /dev/sdb 1 machine-1 Test SSD DISK-1 0.97"
		if strings.Join(got, "; ") != want {
			t.Errorf("the metrics are %q", got)
		}
	})
}

// TestDiskReportsAreLimited: a report is cleaned and truncated, and says nothing about the disks of other machines.
func TestDiskReportsAreLimited(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Chunkservers: 2})
		c.Machines[0].RunDiskAgent().Stop()
		c.Chunkservers[0].Stop()
		r := &metav1.ReportDisksRequest{
			Disks:  []*metav1.ReportedDisk{{Dir: "/disk-1", Chunkserver: 1, Missing: true}},
			Drives: []*metav1.DriveHealth{{Device: "/dev/sdb", Serial: "DISK-1", State: apistate.DriveFailing}},
		}
		for range 600 {
			r.Devices = append(r.Devices, &metav1.OtherDevice{Machine: "machine-1", Device: "/dev/\x1b[2J" + strings.Repeat("x", 1000)})
		}
		second := c.Dial(must(trust.Open(c.Machines[1].IdentityDir, trust.Chunkserver, nil))(t))
		must(second.Trust().ReportDisks(t.Context(), r))(t)
		list := must(c.Admin.ListDisks(t.Context(), &metav1.ListDisksRequest{}))(t)
		if d := list.GetDisks()[0]; d.GetState() == apistate.DiskMissing || d.GetHealth() == apistate.DriveFailing {
			t.Errorf("the disk of machine 1 is %v", d)
		}
		d := list.GetDevices()[0]
		if len(list.GetDevices()) != 512 || d.GetMachine() != "machine-2" || len(d.GetDevice()) > 255 || strings.Contains(d.GetDevice(), "\x1b") {
			t.Errorf("%d devices, of which the first is %v", len(list.GetDevices()), d)
		}
	})
}

// TestDisksChangeMachines: two disks of a quorum take each other's addresses, and one then moves on while its old process
// still reports a disk error. Each gets the zone of its new machine, and the data stays.
func TestDisksChangeMachines(t *testing.T) {
	testenv.Slow(t)
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Chunkservers: 3, Gateways: 1})
		c.CreateVolume("v", 64<<20)
		host := c.Attach("v")
		data := bytes.Repeat([]byte("data"), 1024)
		must(host.WriteAt(data, 0))(t)
		check := func(zones ...string) {
			t.Helper()
			c.AwaitStatus(fmt.Sprint("the zones ", zones), 2*time.Minute, func(s *metav1.ClusterStatusReply) bool {
				for i, zone := range zones {
					if got := s.GetChunkservers()[i]; got.GetZone() != zone || got.GetPool() != "default" {
						return false
					}
				}
				return s.GetHealthy() && len(s.GetChunkservers()) == len(zones)
			})
			got := make([]byte, len(data))
			must(host.ReadAt(got, 0))(t)
			if !bytes.Equal(got, data) {
				t.Error("the data has changed")
			}
		}

		a, b := c.Chunkservers[1], c.Chunkservers[2]
		a.Kill()
		b.Kill()
		a.Disk, b.Disk = b.Disk, a.Disk
		a.Config.Dir, b.Config.Dir = b.Config.Dir, a.Config.Dir
		a.Start()
		b.Start()
		check("zone-1", "zone-3", "zone-2")

		a.Disk.SetFailed(true)
		must(host.WriteAt(data, 0))(t)
		c.awaitDisk(3, apistate.DiskFailed)
		time.Sleep(70 * time.Second) // the process tries to raise its generation
		c.AddChunkserver(c.AddMachine(), func(s *testcluster.Chunkserver) {
			s.Disk = a.Disk.Copy()
			s.Config.Dir = a.Config.Dir
		})
		check("zone-1", "zone-3", "zone-4")
		if a.Running() {
			t.Error("the process with the failed disk is still running")
		}
	})
}
