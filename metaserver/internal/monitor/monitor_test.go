package monitor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/notify"
	"github.com/ashlar-storage/ashlar/metaserver/internal/storetest"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const settle = 35 * time.Second

// cluster is what a Monitor observes, on simulated time.
type cluster struct {
	t     *testing.T
	store storetest.Store
	log   *events.Log
	end   func()
	// read is the id of the last event that expect has seen.
	read uint64
	// heard is Options.LastHeard for the next term.
	heard time.Time

	mu    sync.Mutex
	now   Observation
	state notify.State
}

func simulate(t *testing.T, f func(*cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, end: func() {}, now: Observation{Status: &metav1.ClusterStatusReply{Level: 8}}}
		c.failOver("a")
		c.after(time.Minute)
		c.expect("Metaserver a became active.")
		f(c)
	})
}

// failOver starts a term of the named metaserver. Its first observation comes half a second later.
func (c *cluster) failOver(name string) {
	c.end()
	ctx, cancel := context.WithCancel(c.t.Context())
	c.end = func() { cancel(); synctest.Wait() }
	c.log = events.New(&c.store, zap.NewNop())
	m := New(Options{
		Store: &c.store, Events: c.log, Name: name, Settle: settle, LastHeard: c.heard, LastHeardEvery: 10 * time.Second,
		Observe: func(context.Context) Observation { c.mu.Lock(); defer c.mu.Unlock(); return c.now },
		Notify:  func(s notify.State) { c.mu.Lock(); defer c.mu.Unlock(); c.state = s },
	})
	go c.log.Run(ctx) //nolint:errcheck // it is ctx's error
	go func() {
		time.Sleep(time.Second / 2)
		_ = m.Run(ctx)
	}()
}

func (c *cluster) after(d time.Duration) { time.Sleep(d); synctest.Wait() }

// change edits a copy of the observation, and lets some time pass.
func (c *cluster) change(d time.Duration, f func(*Observation)) {
	c.mu.Lock()
	c.now.Status = proto.CloneOf(c.now.Status)
	f(&c.now)
	c.mu.Unlock()
	c.after(d)
}

// raise replaces the alarms. Each is an incident of its own, unless it is part of the last cause before it.
func (c *cluster) raise(d time.Duration, alarms ...*metav1.Alarm) {
	var incidents []*metav1.Incident
	for i, a := range alarms {
		if n := len(incidents); n == 0 || a.GetPartOf() != incidents[n-1].GetId() {
			incidents = append(incidents, &metav1.Incident{Id: a.GetId(), Severity: a.GetSeverity(), Title: a.GetTitle(), Text: a.GetText()})
		}
		last := incidents[len(incidents)-1]
		last.Alarms = append(last.Alarms, uint32(i))
	}
	c.change(d, func(o *Observation) { o.Status.Alarms, o.Status.Incidents = alarms, incidents })
}

func (c *cluster) recent() (out []string) {
	page, err := c.log.List(c.t.Context(), events.Filter{After: c.read}, 1000)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, e := range slices.Backward(page.Events) {
		out = append(out, e.Text)
		c.read = e.ID
	}
	return out
}

// expect checks the texts of the events since its last call.
func (c *cluster) expect(want ...string) {
	c.t.Helper()
	if got := c.recent(); !slices.Equal(got, want) {
		c.t.Fatalf("events:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// open checks the alarms that were last passed on. A question mark follows those that are not shown.
func (c *cluster) open(want string) {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	var got []string
	for _, a := range c.state.Alarms {
		got = append(got, a.ID)
		if a.Shown.IsZero() {
			got[len(got)-1] += "?"
		}
	}
	if strings.Join(got, " ") != want {
		c.t.Fatalf("open alarms %q, want %q", got, want)
	}
}

func raised(k *alarm.Kind, subject string) *metav1.Alarm {
	a := &metav1.Alarm{Id: k.ID, Severity: string(k.Severity), Title: k.GeneralTitle(), Subject: subject, Text: k.ID + " " + subject}
	_, _ = fmt.Sscanf(subject, "chunkserver %d", &a.Chunkserver)
	_, _ = fmt.Sscanf(subject, "machine %s", &a.Machine)
	return a
}

// TestAlarmAcrossFailover: an alarm has one start and one end, although a new term does not raise it at first.
func TestAlarmAcrossFailover(t *testing.T) {
	simulate(t, func(c *cluster) {
		down := raised(alarm.MachineDown, "machine m2")
		part := raised(alarm.ChunkserverDown, "chunkserver 2")
		c.raise(time.Second, part) // a moment before its machine
		part = proto.CloneOf(part)
		part.PartOf = down.GetId()
		c.raise(time.Minute, down, part)
		c.expect("machine-down machine m2")
		c.failOver("b")
		c.raise(5*time.Second, raised(alarm.Young, ""))
		c.raise(20 * time.Second)
		c.open("machine-down?")
		c.raise(2*time.Minute, down, part)
		c.open("machine-down")
		c.expect("Metaserver b took over from a.")
		c.raise(3 * time.Second)
		c.expect("Ended after 3 min: A machine is down (machine m2).")
		c.open("")
		commits := c.store.Commits()
		c.after(time.Minute)
		if c.store.Commits() != commits {
			t.Error("a quiet cluster writes to etcd")
		}
	})
}

// TestEndDuringFailover: an alarm that no term sees again ends, but a forecast gets the time to start again.
func TestEndDuringFailover(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.raise(time.Minute, raised(alarm.PoolFilling, "pool p"), raised(alarm.NoGateway, ""))
		c.recent()
		c.failOver("a")
		c.raise(settle - time.Second)
		c.expect("Metaserver a became active again.")
		c.after(5 * time.Minute)
		c.expect("Ended after 60 s: No gateway is up.")
		c.open("pool-filling?")
		if testing.Short() {
			return
		}
		c.after(4 * time.Hour)
		c.expect("Ended after 60 s: A pool will be full within a day (pool p).")
	})
}

// TestHiddenAlarms: an alarm does not end because its daemon is down or its machine is in maintenance. Planned work has no alarm.
func TestHiddenAlarms(t *testing.T) {
	simulate(t, func(c *cluster) {
		gateway := raised(alarm.GatewayDown, "gateway m2")
		gateway.Machine = "m2"
		c.raise(time.Minute, raised(alarm.BlocksDamaged, "chunkserver 1"), gateway)
		c.recent()
		c.change(5*time.Minute, func(o *Observation) {
			o.Status.Alarms = []*metav1.Alarm{raised(alarm.Maintenance, "machine m2"), raised(alarm.Draining, "chunkserver 3")}
			o.Status.Chunkservers = []*metav1.Chunkserver{{Id: 1, State: metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN, Copysets: 1}}
			o.Status.Machines = []*metav1.Machine{{Name: "m2", Maintenance: &metav1.Maintenance{}}}
		})
		c.expect()
		c.open("blocks-damaged? gateway-down?")
		c.change(time.Minute, func(o *Observation) { o.Status.Chunkservers, o.Status.Machines = nil, nil })
		c.open("")
	})
}

// TestIncidents: the alarms of an incident are passed on together, except those that only repeat its cause. Planned work is
// no incident, and a long remedy is not cut.
func TestIncidents(t *testing.T) {
	simulate(t, func(c *cluster) {
		alarms := []*metav1.Alarm{
			raised(alarm.MachineDown, "machine m2"), raised(alarm.DiskFailed, "chunkserver 1"), raised(alarm.NoQuorum, ""),
			raised(alarm.EtcdNotRedundant, ""), raised(alarm.GatewayDown, "gateway m2"),
			raised(alarm.Maintenance, "machine m3"), raised(alarm.NoGateway, ""),
		}
		alarms[3].PartOf = alarm.MachineDown.ID
		alarms[4].PartOf = alarm.MachineDown.ID
		c.change(time.Minute, func(o *Observation) {
			o.Status.Alarms = alarms
			o.Status.Incidents = []*metav1.Incident{
				{Id: alarm.MachineDown.ID, Alarms: []uint32{0, 1, 2, 3, 4}, Remedy: strings.Repeat("x", remedyMax+1)},
				{Id: alarm.Maintenance.ID, Alarms: []uint32{5, 6}},
			}
		})
		c.mu.Lock()
		defer c.mu.Unlock()
		incident := c.state.Alarms[0].PartOf
		var got []string
		for _, a := range c.state.Alarms {
			got = append(got, fmt.Sprint(a.ID, " ", a.PartOf == incident, " ", a.Consequence))
		}
		want := []string{
			"disk-failed true false", "etcd-not-redundant true true", "machine-down true false", "no-gateway false false", "no-quorum true true",
		}
		if !slices.Equal(got, want) || !strings.Contains(incident.Remedy, "ashlar status") {
			t.Errorf("the alarms %q, and the incident %+v", got, incident)
		}
	})
}

func TestManyAlarms(t *testing.T) {
	simulate(t, func(c *cluster) {
		var all []*metav1.Alarm
		for i := range 1000 {
			all = append(all, raised(alarm.DiskFailed, fmt.Sprint("chunkserver ", i+1)))
		}
		c.raise(5*time.Second, append(all, raised(alarm.NoQuorum, ""))...)
		got := c.recent()
		if len(got) != perKindMax+2 || !slices.Contains(got, "A disk has failed: 980 more alarms of this kind.") || !slices.Contains(got, "no-quorum ") {
			t.Errorf("events %q", got)
		}
		c.raise(relatedWithin + 5*time.Second)
		if len(c.recent()) != len(got) || len(c.store.Table(table)) != 1 {
			t.Errorf("not all have ended: %d records", len(c.store.Table(table)))
		}
	})
}

// TestFullEtcd: alarms are passed on while nothing can be stored, and the next term records what was lost.
func TestFullEtcd(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.store.SetFault(storetest.Full)
		c.raise(time.Minute, raised(alarm.EtcdFull, ""))
		c.open("etcd-full")
		c.end()
		c.store.SetFault(nil)
		c.failOver("b")
		c.after(5 * time.Second)
		c.expect("Metaserver b took over from a.", "etcd-full ")
	})
}

func TestTasks(t *testing.T) {
	simulate(t, func(c *cluster) {
		tasks := []*metav1.Task{{Kind: "rebuild", Subject: "pool p"}, {Kind: "move", Subject: "copyset 1"}}
		c.change(time.Minute, func(o *Observation) { o.Tasks = tasks })
		c.failOver("b")
		c.change(10*time.Second, func(o *Observation) { o.Tasks = nil })
		c.change(10*time.Minute, func(o *Observation) { o.Tasks = tasks })
		c.change(time.Minute, func(o *Observation) { o.Tasks = nil })
		c.expect("The rebuild of pool p started.", "Metaserver b took over from a.", "The rebuild of pool p ended after 11 min.")
	})
}

// TestDaemonsAndMachines: each change is recorded once, even if it happens between two terms.
func TestDaemonsAndMachines(t *testing.T) {
	simulate(t, func(c *cluster) {
		old := &inventory.Machine{Machine: &auth.Machine{ID: "1", Name: "m1"}}
		m := inventory.Machine{
			Machine: &auth.Machine{ID: "2", Name: "m2", JoinedUnixMs: time.Now().UnixMilli()}, Run: "r1", Processes: []inventory.Process{{}},
			Record: inventory.Record{Version: "1", Daemons: []inventory.Daemon{{Role: "chunkserver", Dir: "/d"}}},
		}
		report := func(version string, since int64, m inventory.Machine) {
			c.change(2*time.Second, func(o *Observation) {
				o.Machines = []*inventory.Machine{old, &m}
				o.Status.Metaservers = []*metav1.Metaserver{{Name: "b", Version: version, SinceUnixMs: since}}
				o.Status.Gateways = []*metav1.Gateway{{Name: "g", Version: version}}
			})
		}
		report("1", 1, m)
		m.Processes = []inventory.Process{{Restarts: 1, Error: "signal: killed"}}
		report("1", 1, m)
		c.expect("Machine m2 joined the cluster.", "On machine m2, the chunkserver for /d exited unexpectedly: signal: killed.")
		c.failOver("b")
		c.change(0, func(o *Observation) { o.Status.Level = 9 })
		report("1", 1, inventory.Machine{Machine: m.Machine}) // no report yet
		m.Version = "2"
		c.change(0, func(o *Observation) {
			gateway := &metav1.DaemonStatus{Handover: &metav1.GatewayHandover{Attempt: 1, PauseMs: 40}}
			o.Reports = map[string]inventory.Report{"2": {ReportMachineRequest: &metav1.ReportMachineRequest{Daemons: []*metav1.DaemonStatus{gateway}}}}
		})
		report("2", 2, m)
		c.expect("Metaserver b took over from a.", "The feature level was raised from 8 to 9.", "The service on m2 changed from version 1 to 2.",
			"The gateway on m2 was handed over, with a pause of 40 ms.", "Metaserver b started, version 2.",
			"Metaserver b changed from version 1 to 2.", "Gateway g changed from version 1 to 2.")
		c.failOver("a")
		report("2", 2, m)
		c.change(0, func(o *Observation) { o.Reports = nil })
		m.Run = "r2"
		m.Processes = []inventory.Process{{}}
		report("2", 2, m)
		c.change(time.Minute, func(o *Observation) { o.Machines = o.Machines[:1] })
		c.expect("Metaserver a took over from b.", "The service on machine m2 started.", "Machine m2 left the cluster.")
	})
}

// TestRepairsAndRemovals: each repair of a disk is counted once, across failovers and restarts.
func TestRepairsAndRemovals(t *testing.T) {
	simulate(t, func(c *cluster) {
		repaired := func(n uint64) {
			c.change(5*time.Second, func(o *Observation) {
				o.Status.Chunkservers = []*metav1.Chunkserver{{Id: 3}}
				o.Status.Machines = []*metav1.Machine{{Name: "m2", KnownDaemons: []*metav1.MachineDaemon{{Role: "chunkserver", Chunkserver: 3}}}}
				o.Scrubs = map[layout.ChunkserverID]*metav1.Scrubbing{3: {Repaired: n}}
			})
		}
		repaired(0)
		c.expect()
		repaired(2)
		repaired(5)
		c.expect("The scrub of disk 3 on m2 repaired 2 damaged blocks.", "The scrub of disk 3 on m2 repaired 3 damaged blocks.")
		c.change(0, func(o *Observation) { o.Scrubs = nil })
		c.failOver("b")
		c.after(5 * time.Second)
		repaired(5)
		c.expect("Metaserver b took over from a.")
		repaired(1)
		c.change(5*time.Second, func(o *Observation) { o.Status.Machines = nil })
		c.change(5*time.Second, func(o *Observation) { o.Status.Chunkservers = nil })
		c.expect("The scrub of disk 3 on m2 repaired 1 damaged block.", "Disk 3 on m2 left the cluster.")
	})
}
