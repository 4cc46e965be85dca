package maintenance_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const up = metav1.ChunkserverState_CHUNKSERVER_STATE_UP

// newDisks returns an open cluster of three chunkservers, which rebuilds none that is only down.
func newDisks(t *testing.T) *cluster {
	t.Helper()
	return startCluster(t, testcluster.Config{Metaservers: 1, Chunkservers: 3, Open: true}, 0)
}

func (c *cluster) drainMachine(m *machine, cancel bool) (*metav1.MachineDrain, error) {
	reply, err := c.Admin.DrainMachine(c.ctx, &metav1.DrainMachineRequest{Name: m.Name, Cancel: cancel})
	return reply.GetDrain(), err
}

func (c *cluster) awaitDown(id uint64) {
	c.t.Helper()
	c.AwaitStatus("a chunkserver to be down", patience, func(*metav1.ClusterStatusReply) bool {
		s := c.chunkserver(id)
		return s.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN && !s.GetSilent()
	})
}

func (c *cluster) awaitRemoved(id uint64) {
	c.t.Helper()
	c.AwaitStatus("the removal of a chunkserver", patience, func(*metav1.ClusterStatusReply) bool { return c.chunkserver(id) == nil })
}

func TestDrainMachine(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		m := c.machines[0]
		other := c.machines[1]
		c.must(errorOf(c.drainMachine(other, false))) // its moves are still running at the start of the next drain
		time.Sleep(100 * time.Millisecond)
		c.must(errorOf(c.drainMachine(other, true)))
		d, err := c.drainMachine(m, false)
		c.must(err)
		if d.GetDone() || d.GetReplicasLeft() == 0 {
			t.Errorf("at the start: %v", d)
		}
		says(t, errorOf(c.drainMachine(other, false)), "nowhere to go", "add a machine")
		if c.chunkserver(other.disk).GetState() != up {
			t.Error("a refused drain has begun")
		}
		time.Sleep(100 * time.Millisecond)
		c.avoids("gateway-1")
		c.failover()
		c.AwaitStatus("the end of the drain", patience, func(s *metav1.ClusterStatusReply) bool {
			young := slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool { return a.GetId() == "metaserver-young" })
			if s.GetCopysetsDegraded() > 0 && !young {
				t.Fatalf("a copyset is degraded: %q", s.GetProblems())
			}
			return s.GetMachines()[1].GetDrain().GetDone()
		})
		if left := c.chunkserver(m.disk).GetCopysets(); left > 0 {
			t.Errorf("done with %d replicas", left)
		}
		c.must(c.drain(&metav1.DrainChunkserverRequest{Id: m.disk, Remove: true}))
		d, err = c.drainMachine(m, true)
		if err != nil || d != nil || !c.chunkserver(m.disk).GetRemoving() {
			t.Errorf("after the cancellation: %v, %v, %v", d, err, c.chunkserver(m.disk))
		}
		time.Sleep(100 * time.Millisecond)
		c.avoids()
	})
}

// A new term knows no sessions until the gateways have reported them.
func TestDrainNamesHostWithOnePath(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		c.CreateVolume("db", 1<<20)
		c.must(errorOf(c.Attach("db").WriteAt(make([]byte, 4096), 0)))
		request := &metav1.DrainMachineRequest{Name: c.machines[0].Name}
		for range 5 {
			c.failover()
			reply, err := c.Admin.DrainMachine(c.ctx, request)
			c.must(err)
			says(t, reply.GetWarnings(), "host-1", "lose the last path")
			time.Sleep(1300 * time.Millisecond) // the next term begins at another point of the reports' period
		}
	})
}

func TestOperatorCannotCancelRemoval(t *testing.T) {
	test(t, func(t *testing.T) {
		c := startCluster(t, testcluster.Config{Metaservers: 1, Chunkservers: 4}, 0)
		canceler := func(role string) func() error {
			created, err := c.Client.Trust().CreateUser(c.ctx, &metav1.CreateUserRequest{Name: role, Role: role})
			c.must(err)
			invitation, err := trust.ParseInvitation(created.GetInvitation())
			c.must(err)
			admin := c.Dial(trust.User(invitation)).Admin()
			return func() error {
				return errorOf(admin.DrainChunkserver(c.ctx, &metav1.DrainChunkserverRequest{Id: 1, Cancel: true}))
			}
		}
		cancelAsOperator := canceler("operator")
		c.must(c.drain(&metav1.DrainChunkserverRequest{Id: 1}))
		c.must(cancelAsOperator())
		c.must(c.drain(&metav1.DrainChunkserverRequest{Id: 1}))
		c.Await("the drain", patience, func() error { return c.drain(&metav1.DrainChunkserverRequest{Id: 1, Remove: true}) })
		says(t, cancelAsOperator(), "role admin")
		if !c.chunkserver(1).GetRemoving() {
			t.Error("an operator has canceled the removal")
		}
		c.must(canceler("admin")())
		if c.chunkserver(1).GetRemoving() {
			t.Error("an admin cannot cancel the removal")
		}
	})
}

func TestDrainIfPossible(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newDisks(t)
		request := &metav1.DrainChunkserverRequest{Id: 1, IfPossible: true}
		says(t, c.drain(request), "nowhere to go", "add a disk")
		if s := c.chunkserver(1); s.GetState() != up {
			t.Fatalf("after a refused drain: %v", s)
		}
		c.AddChunkserver(c.AddMachine())
		c.Chunkservers[1].Isolate() // so that the new term cannot hear from all
		c.failover()
		says(t, c.drain(request), "has just become active")
		c.Heal()
		c.Await("the start of the drain", 5*time.Second, func() error { return c.drain(request) })
		remove := &metav1.DrainChunkserverRequest{Id: 1, Remove: true}
		says(t, c.drain(remove), "wait until it is drained")
		c.Await("the end of the drain", patience, func() error { return c.drain(remove) })
		time.Sleep(10 * time.Second)
		if s := c.chunkserver(1); s.GetCopysets() != 0 || !s.GetRemoving() {
			t.Fatalf("while it is up: %v", s)
		}
		c.Chunkservers[0].Stop()
		c.awaitRemoved(1)
	})
}

// A dead disk can be given up before its replacement exists, but only while the others have all data.
func TestRemovalOfDeadDisk(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newDisks(t)
		c.CreateVolume("db", 1<<30)
		remove := &metav1.DrainChunkserverRequest{Id: 1, Remove: true}
		c.Chunkservers[0].Kill()
		c.Chunkservers[1].Kill()
		c.awaitDown(1)
		c.awaitDown(2)
		says(t, c.drain(remove), "has no quorum without chunkserver 1")
		c.Chunkservers[1].Start()
		c.Await("the removal to be accepted", patience, func() error { return c.drain(remove) })
		c.must(c.drain(&metav1.DrainChunkserverRequest{Id: 1, Cancel: true}))
		if c.chunkserver(1).GetRemoving() {
			t.Error("the removal outlasts the drain")
		}
		c.must(c.drain(remove))
		c.failover()
		time.Sleep(15 * time.Second)
		if c.chunkserver(1).GetCopysets() == 0 {
			t.Fatal("the chunkserver is gone before its replicas are rebuilt")
		}
		c.AddChunkserver(c.AddMachine())
		c.awaitRemoved(1)
		if s := c.status(); s.GetCopysetsDegraded() != 0 {
			t.Error(s.GetProblems())
		}
	})
}

// The last location outlives the chunkserver and the metaserver, and is safe to print. The test sends the heartbeats,
// because a disk in memory has no device.
func TestDeadDiskIsNamed(t *testing.T) {
	test(t, func(t *testing.T) {
		c := startCluster(t, testcluster.Config{Metaservers: 1, Open: true}, 0)
		const address = "192.0.2.2:7500"
		c.must(errorOf(c.Client.Node().RegisterChunkserver(c.ctx, &metav1.RegisterChunkserverRequest{
			Uuid: append(make([]byte, 15), 1), Address: address, Level: uint32(level.Newest), Capacity: 1 << 40,
		})))
		report := func(location *metav1.DiskLocation) {
			for range 3 {
				c.must(errorOf(c.Client.Node().ChunkserverHeartbeat(c.ctx, &metav1.ChunkserverHeartbeatRequest{
					Id: 1, Level: uint32(level.Newest), Capacity: 1 << 40, Location: location,
				})))
				time.Sleep(time.Second)
			}
		}
		report(nil)
		if l := c.chunkserver(1).GetLocation(); l != nil {
			t.Errorf("a chunkserver that has reported none has the location %v", l)
		}
		for _, device := range []string{"/dev/sdb", "/dev/sdc"} { // renamed by a reboot
			report(&metav1.DiskLocation{
				Machine: "m2", Dir: "/srv/d1", Device: device + "1", Summary: "forged",
				Drives: []*metav1.Drive{{Device: device, Model: strings.Repeat("x", 5000), Serial: "S1\x1b[2J{since}"}},
			})
		}
		report(nil)
		c.failover()
		const want = "m2:/srv/d1, /dev/sdc1, serial S1?[2J{since}"
		says(t, c.AwaitAlarm("chunkserver-down", patience).GetText(), "Disk 1 ("+address+", "+want+") is down")
		if l := c.chunkserver(1).GetLocation(); l.GetSummary() != want || len(l.GetDrives()[0].GetModel()) > 100 {
			t.Errorf("location: %v", l)
		}
	})
}
