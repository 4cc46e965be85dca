//go:build e2e

package hosts

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// leaseGateways is the number of gateways, and so of each host's paths.
const leaseGateways = 3

// TestVMLeases runs sanlock and sbd on one volume in two VMs, with real watchdogs, while the cluster loses a machine twice. The first
// host keeps a lease that the second one wants, and both take turns with another lease to increment a counter. No host may be reset,
// lose a lease or get one that is held. Then the second host fences the first with sbd, and only after that gets its lease.
func TestVMLeases(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Metaservers: 2, Gateways: leaseGateways, Volume: "demo=1MiB"})
	one, two := attachLeaseHosts(t, cl)
	hosts := []*e2e.LeaseHost{one, two}
	one.Shell("format " + e2e.SBDTimeouts)
	for _, h := range hosts {
		h.Shell(fmt.Sprintf("join %d &", h.ID))
	}
	for _, h := range hosts {
		h.Await("test -e /run/joined")
	}
	one.Shell("keep &")
	one.Await("holds")
	two.Shell("keep &")
	for _, h := range hosts {
		h.Shell("count &")
	}
	leasesWork(t, one, two)

	t.Log("the machine of the holder's gateway is killed")
	lost := machineOf(t, cl, one)
	for _, role := range lost {
		e2e.Must(t, cl.Signal(role, syscall.SIGKILL))
	}
	one.AwaitSessions(leaseGateways - 1)
	leasesWork(t, one, two)
	for _, role := range lost {
		e2e.Must(t, cl.StartRole(t.Context(), role))
	}
	for _, h := range hosts {
		h.AwaitPaths(leaseGateways)
	}
	e2e.AwaitHealthy(t, cl, e2e.LeasePoll.Limit)

	t.Log("the machine of the holder's gateway goes silent, as if it had lost its power")
	lost = machineOf(t, cl, one)
	for _, role := range lost {
		e2e.Must(t, cl.Signal(role, syscall.SIGSTOP))
		t.Cleanup(func() { e2e.Must(t, cl.Kill(role)) })
	}
	one.AwaitSessions(leaseGateways - 1)
	leasesWork(t, one, two)
	checkCounter(t, hosts)
	for _, h := range hosts {
		h.CheckLogs()
		h.Shell("/run/neighbour check")
	}

	t.Log("sbd resets the holder, and the other host gets its lease")
	one.Shell("holds")
	two.Shell("sbd -d $volume message host1 reset &")
	e2e.LeasePoll.Eventually(t, "the reset of host1", func() bool { return !one.Running() })
	reset := time.Now()
	two.Shell("test ! -e /run/holder")
	two.Await("holds")
	t.Logf("host2 has the lease %v after the reset", time.Since(reset).Round(time.Second))
}

// attachLeaseHosts boots two hosts, and attaches a volume to both with the script of their host group.
func attachLeaseHosts(t *testing.T, cl *cluster.Cluster) (one, two *e2e.LeaseHost) {
	one, two = e2e.BootLeaseHost(t, 1), e2e.BootLeaseHost(t, 2)
	e2e.Admin(t, cl, "volume", "create", "shared", "--size", "16MiB")
	e2e.Admin(t, cl, "target", "create", "pair", "--host", "host1="+one.Initiator(), "--host", "host2="+two.Initiator())
	e2e.Admin(t, cl, "target", "map", "pair", "shared")
	var v struct{ NAA string }
	adminJSON(t, cl, &v, "volume", "show", "shared")
	for _, h := range []*e2e.LeaseHost{one, two} {
		script := e2e.Admin(t, cl, "target", "script", "pair", "--system", "linux", "--host", h.Initiator())
		h.Connect()
		h.Shell("cat >attach.Shell <<'END-OF-FILE'\n" + script + "\nEND-OF-FILE")
		h.Shell("(sh attach.Shell && ln -s /dev/mapper/3" + v.NAA + " $volume) >/dev/ttyS0 2>&1 &")
	}
	for _, h := range []*e2e.LeaseHost{one, two} {
		h.Await("test -L $volume")
		h.AwaitPaths(leaseGateways)
	}
	t.Log(one.Shell("uname -r; dpkg-query -W sanlock sbd open-iscsi multipath-tools"))
	topology := one.Shell("multipath -ll 3" + v.NAA)
	if strings.Count(topology, "policy=") != leaseGateways {
		t.Errorf("want a path group for each gateway:\n%s", topology)
	}
	return one, two
}

func adminJSON(t *testing.T, cl *cluster.Cluster, result any, args ...string) {
	t.Helper()
	e2e.Must(t, json.Unmarshal([]byte(e2e.Admin(t, cl, append(args, "-o", "json")...)), result))
}

// machineOf returns the daemons whose loss is worst for a host: its optimized gateway, the leader of the copyset with the most writes,
// and the active metaserver.
func machineOf(t *testing.T, cl *cluster.Cluster, h *e2e.LeaseHost) []string {
	var optimized [][]string
	e2e.LeasePoll.Eventually(t, "one optimized path", func() bool {
		optimized = regexp.MustCompile(`(?m)^(\S+) 50$`).FindAllStringSubmatch(h.Shell("paths"), -1)
		return len(optimized) == 1
	})
	roles := []string{fmt.Sprintf("gateway-%d", slices.Index(cl.Portals, optimized[0][1])+1)}

	type copyset struct{ Commit, Leader uint64 }
	var copysets []copyset
	adminJSON(t, cl, &copysets, "copyset", "list")
	busiest := slices.MaxFunc(copysets, func(a, b copyset) int { return cmp.Compare(a.Commit, b.Commit) })
	var chunkservers []struct {
		ID     uint64
		Server string
	}
	adminJSON(t, cl, &chunkservers, "chunkserver", "list")
	for _, c := range chunkservers {
		if c.ID == busiest.Leader {
			roles = append(roles, "chunk"+c.Server)
		}
	}

	status, err := e2e.Status(t, cl, e2e.AllMeta(cl))
	e2e.Must(t, err)
	roles = append(roles, fmt.Sprintf("metaserver-%d", e2e.ActiveMetaserver(cl, status)+1))
	if len(roles) != 3 {
		t.Fatalf("the machine has %v, and its copyset is %+v", roles, busiest)
	}
	t.Logf("the machine has %v", roles)
	return roles
}

// leasesWork waits until each host has renewed its place in the lockspace, incremented the counter and received a message of sbd,
// and until the lease of holder was refused to other again.
func leasesWork(t *testing.T, holder, other *e2e.LeaseHost) {
	t.Helper()
	var conditions [2][]string
	hosts := [2]*e2e.LeaseHost{holder, other}
	for i, h := range hosts {
		values := []string{fmt.Sprintf("renewed %d", hosts[1-i].ID), "wc -l </run/counted"}
		if h == other {
			values = append(values, "grep -cx -- -243 /run/refusals || true") // SANLK_ACQUIRE_IDLIVE: the owner is alive
		}
		for _, value := range values {
			conditions[i] = append(conditions[i], fmt.Sprintf(`[ "$(%s)" -gt %s ]`, value, h.Shell(value)))
		}
	}
	for i, h := range hosts {
		for _, condition := range conditions[i] {
			h.Await(condition)
		}
		h.Await(fmt.Sprintf("sbd -d $volume ping host%d", hosts[1-i].ID))
	}
	holder.Shell("holds")
	other.Shell("test ! -e /run/holder")
}

// checkCounter stops the increments. Two hosts that held the lease together would have written the same value.
func checkCounter(t *testing.T, hosts []*e2e.LeaseHost) {
	var values []int
	for _, h := range hosts {
		h.Shell("touch /run/stop")
		h.Await("test -e /run/stopped")
		counted := strings.Fields(h.Shell("cat /run/counted"))
		t.Logf("host%d has incremented the counter %d times", h.ID, len(counted))
		for _, text := range counted {
			value, err := strconv.Atoi(text)
			e2e.Must(t, err)
			values = append(values, value)
		}
	}
	slices.Sort(values)
	for i, value := range values {
		if value != i+1 {
			t.Fatalf("the counter had the values %v", values)
		}
	}
}
