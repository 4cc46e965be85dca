//go:build e2e

package machines

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

const (
	// linkPauseMax is the longest pause of a multipath host that docs/reliability.md allows. lossyPauseMax applies to
	// heavy random loss, for which no timer limits the pause.
	linkPauseMax, lossyPauseMax = 15 * time.Second, 40 * time.Second
	// linkFaultTime is how long each fault lasts.
	linkFaultTime = 30 * time.Second
	// flapDown and flapUp are the phases of a link that flaps.
	flapDown, flapUp = 3 * time.Second, 4 * time.Second
)

// brokenLink is the link between a machine and some other addresses.
type brokenLink struct {
	machine *machine
	others  []*machine
	// hosts is set if the hosts' traffic uses the link too.
	hosts bool
}

// linkFaults has the faults. Each lasts until the returned function is called.
var linkFaults = []struct {
	name  string
	begin func(l *brokenLink) (end func())
}{
	{"large-packets", func(l *brokenLink) func() { return l.drop("meta length gt 1500", true, true) }},
	{"silent", func(l *brokenLink) func() { return l.drop("", true, true) }},
	{"large-packets-in", func(l *brokenLink) func() { return l.drop("meta length gt 1500", true, false) }},
	{"no-receive", func(l *brokenLink) func() { return l.drop("", true, false) }},
	{"no-send", func(l *brokenLink) func() { return l.drop("", false, true) }},
	{"loss-10", func(l *brokenLink) func() { return l.drop("numgen random mod 100 lt 10", true, true) }},
	{"loss-30", func(l *brokenLink) func() { return l.drop("numgen random mod 100 lt 30", true, true) }},
	{"slow", (*brokenLink).slow},
	{"flap", (*brokenLink).flap},
}

func (l *brokenLink) addresses() (all []string) {
	for _, m := range l.others {
		all = append(all, m.address)
	}
	if l.hosts {
		all = append(all, l.machine.site.address(100))
	}
	return all
}

// drop drops the matching packets that the machine receives or sends. The receiver does that, so that no sender gets an error.
func (l *brokenLink) drop(match string, received, sent bool) (end func()) {
	m := l.machine
	table := fmt.Sprint("ip fault", m.site.number)
	rule := func(from ...string) string {
		return fmt.Sprintf("nft 'add table %[1]s; add chain %[1]s in { type filter hook input priority 0; }; add rule %[1]s in ip saddr { %s } %s drop'",
			table, strings.Join(from, ", "), match)
	}
	var shells []func(string)
	apply := func(shell func(string), line string) {
		shell(line)
		shells = append(shells, shell)
	}
	if received {
		apply(func(line string) { m.run(line) }, rule(l.addresses()...))
	}
	if sent {
		for _, other := range l.others {
			apply(func(line string) { other.run(line) }, rule(m.address))
		}
	}
	if sent && l.hosts {
		apply(func(line string) { system(m.t, "sh", "-c", line) }, rule(m.address))
	}
	return func() {
		for _, shell := range shells {
			shell("nft delete table " + table)
		}
	}
}

// slow limits each direction to 10 Mbit/s, with a queue of 0.2 s.
func (l *brokenLink) slow() (end func()) {
	m := l.machine
	shape := func(device, side string) string {
		line := fmt.Sprintf(`tc qdisc add dev %[1]s root handle 1: htb && tc class add dev %[1]s parent 1: classid 1:1 htb rate 10mbit quantum 9100 &&
			tc qdisc add dev %[1]s parent 1:1 bfifo limit 250000`, device)
		for _, address := range l.addresses() {
			line += fmt.Sprintf(" && tc filter add dev %s parent 1: protocol ip u32 match ip %s %s flowid 1:1", device, side, address)
		}
		return line
	}
	m.run(shape("eth0", "dst"))
	system(m.t, "sh", "-c", shape(m.link, "src"))
	return func() {
		m.run("tc qdisc delete dev eth0 root")
		system(m.t, "tc", "qdisc", "delete", "dev", m.link, "root")
	}
}

func (l *brokenLink) flap() (end func()) {
	var wg sync.WaitGroup
	wg.Go(func() {
		for range linkFaultTime / (flapDown + flapUp) {
			up := l.drop("", true, true)
			time.Sleep(flapDown)
			up()
			time.Sleep(flapUp)
		}
	})
	return wg.Wait
}

// useJumboFrames gives the site an MTU of 9000. Without segmentation offload, each packet has its real size.
func (s *site) useJumboFrames(machines []*machine) {
	for _, m := range machines {
		m.run("ip link set eth0 mtu 9000 gso_max_segs 1")
		system(s.t, "ip", "link", "set", m.link, "mtu", "9000")
	}
	system(s.t, "ip", "link", "set", s.bridge(), "mtu", "9000", "gso_max_segs", "1")
}

// multipathHosts returns a host under load for each machine, whose gateway it prefers. Each uses so many chunks of a size in MiB.
func multipathHosts(machines []*machine, chunks, chunkMiB uint64) []*e2e.Workload {
	first := machines[0]
	var portals []string
	for _, m := range machines {
		portals = append(portals, m.portal())
	}
	hosts := make([]*e2e.Workload, len(machines))
	for n := 0; slices.Contains(hosts, nil); n++ {
		if n == 30 {
			first.t.Fatal("no host prefers one of the gateways")
		}
		name := fmt.Sprint("iqn.2026-12.com.example:host-", n)
		var binding struct{ Target string }
		first.run(fmt.Sprintf("ashlar volume create vm-%d --size 512M --chunk-size %dM --timeout 3m", n, chunkMiB))
		first.runJSON(fmt.Sprintf("ashlar volume bind vm-%d --no-chap --to %s", n, name), &binding)
		client := load.NewMultipathClient(name, binding.Target, portals...)
		time.Sleep(time.Second) // for all logins
		ctx, cancel := context.WithTimeout(first.t.Context(), hangGuard)
		session, err := client.Session(ctx)
		cancel()
		e2e.Must(first.t, err)
		at := slices.Index(portals, session.Portal())
		if hosts[at] != nil {
			client.Close()
			continue
		}
		chunk := chunkMiB << 20 / load.BlockLen
		cfg := load.Config{Blocks: chunks * chunk, ChunkBlocks: chunk, Depth: 4, MaxBlocks: 32, ReadPct: 30, Pause: 100 * time.Millisecond}
		hosts[at] = e2e.StartLoadOn(first.t, client, cfg)
		hosts[at].Aborts = true
	}
	return hosts
}

// TestFaultLinks measures the pauses in docs/reliability.md. Each fault hits the machine with the active metaserver: all its
// traffic, its traffic with the other machines, or its traffic with one of them.
func TestFaultLinks(t *testing.T) {
	testenv.Need(t, testenv.Root, "nft", "tc")
	for _, where := range []string{"port", "machines", "pair"} {
		t.Run(where, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			all := s.setUpMachines()
			s.useJumboFrames(all) // during the first fault, the older connections still have small packets
			hosts := multipathHosts(all, 8, 16)
			for _, f := range linkFaults {
				at := awaitRecovery(all, hosts)
				machines := slices.Concat(all[at:], all[:at])
				link := &brokenLink{machine: machines[0], others: machines[1:], hosts: where == "port"}
				if where == "pair" {
					link.others = machines[2:]
				}
				end := f.begin(link)
				time.Sleep(linkFaultTime)
				checkStatus(machines[1], f.name)
				end()
				limit := linkPauseMax
				if where != "pair" && f.name == "loss-30" {
					limit = lossyPauseMax
				}
				checkPauses(t, f.name, slices.Concat(hosts[at:], hosts[:at]), limit)
			}
			for _, h := range hosts {
				h.Stop()
				h.Verify("after the faults")
			}
		})
	}
}

// awaitRecovery waits until each machine leads copysets and serves its host. It returns the index of the machine with the
// active metaserver.
func awaitRecovery(all []*machine, hosts []*e2e.Workload) (at int) {
	const leadersMin = 10
	t := all[0].t
	eventually(t, "leaders and a host on each machine", func() error {
		time.Sleep(2 * time.Second) // the status costs the hosts CPU time
		status := all[0].plannedStatus()
		for i, m := range all {
			leaders, active := status.work(m.name)
			if active {
				at = i
			}
			session, err := hosts[i].Client.Session(t.Context())
			if err != nil {
				return err
			}
			if leaders < leadersMin || session.Portal() != m.portal() || status.CopysetsDegraded > 0 {
				return fmt.Errorf("%s has %d leaders, its host uses %s, and the alarms are %v", m.name, leaders, session.Portal(), status.Alarms)
			}
		}
		return nil
	})
	for _, h := range hosts {
		h.Check("between the faults", linkPauseMax)
	}
	return at
}

// checkStatus checks that a metaserver responds to a machine with working links.
func checkStatus(m *machine, fault string) {
	text, notes, _ := m.try("ashlar cluster status --timeout 20s")
	incidents, _, responded := strings.Cut(text, "Cluster:")
	m.t.Logf("%s: the status on %s:\n%s", fault, m.name, incidents)
	if !responded {
		m.t.Errorf("%s: no metaserver responds to %s: %s", fault, m.name, notes)
	}
}

// checkPauses checks the operations of a fault that has just ended. The first host prefers the faulty machine.
func checkPauses(t *testing.T, fault string, hosts []*e2e.Workload, limit time.Duration) {
	time.Sleep(linkPauseMax) // for the operations that are still waiting
	var pauses []time.Duration
	for _, h := range hosts {
		report := h.Check(fault, limit)
		pauses = append(pauses, report.Latency.Max().Round(100*time.Millisecond))
	}
	t.Logf("%s: the hosts paused for %v", fault, pauses)
}
