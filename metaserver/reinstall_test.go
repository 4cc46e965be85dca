package metaserver_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// otherAddress belongs to no machine of a test cluster.
const otherAddress = "10.0.0.99"

// applicant is a machine with a token and a new key.
type applicant struct {
	c       *cluster
	token   *trust.Invitation
	request *trust.Request
	address string
	disks   []*metav1.PresentedDisk
}

// newApplicant returns an applicant whose token has the roles of machines without a metaserver.
func (c *cluster) newApplicant(name, address string, disks ...*metav1.PresentedDisk) *applicant {
	c.t.Helper()
	return &applicant{c, c.Invite(trust.Chunkserver, trust.Gateway, trust.Worker), must(trust.NewRequest(name))(c.t), address, disks}
}

// disk returns the disk of the chunkserver with an id.
func (c *cluster) disk(id uint64) *metav1.PresentedDisk {
	c.t.Helper()
	uuid := c.Chunkservers[id-1].UUID()
	return &metav1.PresentedDisk{Chunkserver: id, Secret: uuid[:]}
}

func (a *applicant) check(identify bool) (*metav1.CheckJoinReply, error) {
	client := a.c.DialInvited(a.token, a.address)
	defer client.Close()
	return client.Trust().CheckJoin(a.c.t.Context(), &metav1.CheckJoinRequest{
		Secret: a.token.Secret, Name: a.request.GetName(), Request: a.request.GetRequest(), Disks: a.disks, Identify: identify,
	})
}

func (a *applicant) join() (*metav1.JoinReply, error) {
	client := a.c.DialInvited(a.token, a.address)
	defer client.Close()
	return client.Trust().Join(a.c.t.Context(), &metav1.JoinRequest{Secret: a.token.Secret, Machine: a.request.CertificateRequest, Disks: a.disks})
}

// isRefused checks that neither the check nor the join accepts the applicant.
func (a *applicant) isRefused(why string) {
	a.c.t.Helper()
	_, err := a.check(false)
	wantCode(a.c.t, err, codes.AlreadyExists, why)
	_, err = a.join()
	wantCode(a.c.t, err, codes.AlreadyExists, why)
}

// becomes joins, replaces the keys of a machine that is off, and turns it on.
func (a *applicant) becomes(m *testcluster.Machine) {
	t := a.c.t
	t.Helper()
	reply := must(a.join())(t)
	m.IdentityDir = t.TempDir()
	if err := os.Chmod(m.IdentityDir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := a.request.Save(m.IdentityDir, reply); err != nil {
		t.Fatal(err)
	}
	m.PowerOn()
}

func (c *cluster) machine(name string) *metav1.Machine {
	c.t.Helper()
	all := must(c.Client.Trust().ListMachines(c.t.Context(), &metav1.ListMachinesRequest{}))(c.t).GetMachines()
	all = slices.DeleteFunc(all, func(m *metav1.Machine) bool { return m.GetName() != name })
	if len(all) != 1 {
		c.t.Fatalf("the machines named %s are %v", name, all)
	}
	return all[0]
}

// turnOff turns machines off, and waits until they are down.
func (c *cluster) turnOff(machines ...*testcluster.Machine) {
	c.t.Helper()
	for _, m := range machines {
		m.PowerOff()
	}
	for _, m := range machines {
		c.AwaitStatus(m.Name+" to be down", time.Minute, func(*metav1.ClusterStatusReply) bool {
			return c.machine(m.Name).GetState() == apistate.MachineDown
		})
	}
}

// TestReinstall: two of three machines get new keys. They keep their chunkservers and gateways, and all data returns.
func TestReinstall(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Chunkservers: 3, Gateways: 2})
		c.CreateVolume("v", 64<<20)
		verify := c.write("v", 1<<20)
		m2, m3 := c.Machines[1], c.Machines[2]
		gateways := c.status().GetGateways()
		revoked := c.Dial(must(trust.Open(m2.IdentityDir, trust.Chunkserver, nil))(t))
		c.turnOff(m2, m3)

		remedy := c.AwaitAlarm("no-quorum", time.Minute).GetRemedy()
		if join := strings.Index(remedy, "ashlar machine token"); join < 0 || join > strings.Index(remedy, "salvage") {
			t.Errorf("the remedy does not name the join first: %s", remedy)
		}
		plan := must(c.Admin.PlanSalvage(t.Context(), &metav1.PlanSalvageRequest{Lost: []uint64{2, 3}}))(t)
		if w := plan.GetWarnings(); len(w) == 0 || !strings.Contains(w[0], "ashlar machine token") {
			t.Errorf("the plan of the salvage does not name the join first: %q", w)
		}
		_, err := c.Client.Trust().RemoveMachine(t.Context(), &metav1.RemoveMachineRequest{Name: m2.Name})
		wantCode(t, err, codes.FailedPrecondition, "join it again with its data disks")

		second := c.newApplicant(m2.Name, otherAddress, c.disk(2))
		for range 2 { // the reply to the first join is lost
			reply := must(second.check(false))(t)
			former := reply.GetFormer()
			if len(reply.GetDisks()) != 1 || reply.GetDisks()[0].GetMachine() != m2.Name || former.GetZone() != m2.Zone {
				t.Fatalf("the reply is %v", reply)
			}
			must(second.join())(t)
		}
		_, err = revoked.Trust().CheckJoin(t.Context(), &metav1.CheckJoinRequest{})
		wantCode(t, err, codes.PermissionDenied, "removed")
		second.becomes(m2)

		third := c.newApplicant(m3.Name, m3.IP, c.disk(3))
		c.restart() // the new term has never heard of the machine
		if reply := must(third.check(true))(t); !reply.GetDisks()[0].GetMachineDown() {
			t.Errorf("the reply is %v", reply)
		}
		third.becomes(m3)

		s := c.AwaitHealthy(2 * time.Minute)
		verify()
		events := must(c.Admin.ListEvents(t.Context(), &metav1.ListEventsRequest{}))(t).String()
		if !strings.Contains(events, "Machine machine-3 joined the cluster") || strings.Contains(events, "left the cluster") {
			t.Errorf("the events are %s", events)
		}
		if len(s.GetChunkservers()) != 3 || len(c.machine(m2.Name).GetDisks()) != 1 {
			t.Errorf("the chunkservers are %v", s.GetChunkservers())
		}
		if !slices.EqualFunc(gateways, s.GetGateways(), func(a, b *metav1.Gateway) bool { return a.GetTpgt() == b.GetTpgt() }) {
			t.Errorf("the gateways were %v, and are %v", gateways, s.GetGateways())
		}
	})
}

// TestReinstallRules: a token alone takes no machine's place, and neither do the disks of a machine that is running.
func TestReinstallRules(t *testing.T) {
	testenv.Slow(t)
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Chunkservers: 3, Gateways: 2})
		m2, m3 := c.Machines[1], c.Machines[2]
		c.AddChunkserver(m2)
		diskless := c.AddMachine(trust.Metaserver)
		gateway := c.AddGateway(diskless)
		c.AwaitHealthy(5 * time.Minute)
		id := c.machine(m2.Name).GetId()

		clone := c.newApplicant(m2.Name, otherAddress, c.disk(2))
		clone.isRefused("is running")
		c.restart()
		clone.isRefused("is running")

		c.turnOff(m2, m3, diskless)
		c.newApplicant(m2.Name, otherAddress).isRefused("join with its data disks")
		c.newApplicant(m2.Name, otherAddress, c.disk(3)).isRefused("join with its data disks")
		guessed := c.newApplicant(m2.Name, otherAddress, &metav1.PresentedDisk{Chunkserver: 2, Secret: make([]byte, 16)})
		guessed.isRefused("join with its data disks")
		if reply := must(guessed.check(true))(t); len(reply.GetDisks()) > 0 || reply.GetFormer() != nil {
			t.Errorf("a wrong uuid reveals %v", reply)
		}
		weak := c.newApplicant(m2.Name, otherAddress, c.disk(2))
		weak.token = c.Invite(trust.Chunkserver)
		weak.isRefused("ashlar machine token --roles chunkserver,gateway")
		_, err := c.newApplicant(m2.Name, m3.IP, c.disk(2)).check(false)
		wantCode(t, err, codes.AlreadyExists, "machine machine-3 has the address")
		if c.machine(m2.Name).GetId() != id {
			t.Fatal("a refused join has replaced the machine")
		}

		// The machine has one of its two disks, and one of another machine.
		former := must(c.newApplicant(m2.Name, m2.IP, c.disk(2), c.disk(3)).check(false))(t).GetFormer()
		if !slices.Equal(former.GetMissingChunkservers(), []uint64{4}) || !slices.Equal(former.GetPortals(), c.Gateways[1].Config.Portals) {
			t.Errorf("the former machine is %v", former)
		}
		must(clone.join())(t)
		if m := c.machine(m2.Name); m.GetId() == id || len(m.GetDisks()) != 2 || len(c.machine(m3.Name).GetDisks()) != 1 {
			t.Errorf("after the join the machine is %v", m)
		}

		// Without disks, the address identifies a machine.
		a := c.newApplicant(diskless.Name, otherAddress)
		a.token = c.Invite(trust.Roles...)
		a.isRefused("ashlar machine remove " + diskless.Name)
		a.address = diskless.IP
		if former := must(a.check(false))(t).GetFormer(); former.GetGateway() != gateway.Name {
			t.Errorf("the former machine is %v", former)
		}
		id = c.machine(diskless.Name).GetId()
		if reply := must(a.join())(t); reply.GetMachine().GetId() == id || !slices.Contains(reply.GetTrust().GetRemoved(), id) {
			t.Errorf("the former certificate is still valid: %v", reply.GetTrust().GetRemoved())
		}
	})
}

// TestReinstallUnderNewAuthority: a machine returns whose certificate is from an authority that the cluster has dropped.
func TestReinstallUnderNewAuthority(t *testing.T) {
	testenv.Slow(t)
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Chunkservers: 3})
		m3 := c.Machines[2]
		c.turnOff(m3)
		must(c.Client.Trust().RotateAuthority(t.Context(), &metav1.RotateAuthorityRequest{Force: true}))(t)
		c.AwaitAlarm(alarm.CertificateEnded.ID, 5*time.Minute)
		c.newApplicant(m3.Name, otherAddress, c.disk(3)).becomes(m3)
		c.AwaitHealthy(2 * time.Minute)
	})
}

// TestJoinAfterFailure: a joining machine is not asked to reach the daemons of a machine that has just failed.
func TestJoinAfterFailure(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Metaservers: 3, Chunkservers: 3})
		a := c.newApplicant("new", otherAddress)
		c.AwaitStatus("all daemons", time.Minute, func(*metav1.ClusterStatusReply) bool { return len(must(a.check(false))(t).GetDaemons()) == 6 })
		c.Machines[2].PowerOff()
		if daemons := must(a.check(false))(t).GetDaemons(); len(daemons) != 4 {
			t.Errorf("the machine has to reach %q", daemons)
		}
	})
}
