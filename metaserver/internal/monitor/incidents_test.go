package monitor

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// history checks the incidents, each as its severity, its title, and its length in minutes or its current title.
func (c *cluster) history(want ...string) {
	c.t.Helper()
	all, _, err := c.log.Incidents(c.t.Context(), 0, 100)
	if err != nil {
		c.t.Fatal(err)
	}
	var got []string
	for _, i := range all {
		end := fmt.Sprint(i.Ended.Sub(i.Started).Round(time.Minute).Minutes(), " min")
		if i.Ended.IsZero() {
			end = "now " + i.CurrentTitle
		}
		got = append(got, fmt.Sprintf("%s: %s; %s", i.Severity, i.Title, end))
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("incidents:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// TestRepairIsOneIncident: the stages of a reinstalled machine are one incident, also across failovers. An unrelated
// alarm is another.
func TestRepairIsOneIncident(t *testing.T) {
	simulate(t, func(c *cluster) {
		const down = "warning: A machine is down; "
		late := raised(alarm.AccessLate, "volume old")
		degraded := raised(alarm.Degraded, "")
		replaced := raised(alarm.ChunkserverReplaced, "chunkserver 2")
		replaced.Machine = "m2"
		c.raise(5*time.Second, late)
		c.raise(10*time.Minute, raised(alarm.MachineDown, "machine m2"), late)
		c.failOver("b")
		c.after(time.Minute)
		c.history(down + "now A machine is down")
		c.raise(time.Minute, replaced, degraded)
		c.raise(time.Minute, degraded, raised(alarm.BackupOverdue, "volume db"))
		c.raise(time.Minute, degraded)
		overdue := "warning: " + alarm.BackupOverdue.GeneralTitle() + " (volume db); 1 min"
		c.history(down+"now "+alarm.Degraded.GeneralTitle(), overdue)
		c.raise(time.Minute)
		c.history(overdue, down+"14 min")
		c.after(relatedWithin)
		c.failOver("a")
		c.after(time.Second)
		c.history(overdue, down+"14 min")
		if n := len(c.store.Table(table)); n != 1 {
			t.Errorf("%d records remain, besides that of the term", n-1)
		}
		page, _ := c.log.List(c.t.Context(), events.Filter{}, 100)
		if slices.ContainsFunc(page.Events, func(e events.Event) bool { return !slices.Contains(events.Kinds, e.Kind) }) {
			t.Errorf("the events include incidents: %v", page.Events)
		}
		first, next, _ := c.log.Incidents(c.t.Context(), 0, 1)
		second, end, _ := c.log.Incidents(c.t.Context(), next, 1)
		if len(first) != 1 || len(second) != 1 || first[0] == second[0] || end != 0 {
			t.Errorf("the pages are %v and %v", first, second)
		}
	})
}

// TestOutageDuringOldIncident: an outage has its own start and end, although the status joins it to an old warning. So has
// a critical alarm that the status does not explain.
func TestOutageDuringOldIncident(t *testing.T) {
	simulate(t, func(c *cluster) {
		const disk = "A disk has failed (chunkserver 1)"
		failed := raised(alarm.DiskFailed, "chunkserver 1")
		c.raise(10*time.Minute, failed)
		c.change(2*time.Minute, func(o *Observation) {
			o.Status.Alarms = []*metav1.Alarm{failed, raised(alarm.MachineDown, "machine m2"), raised(alarm.NoQuorum, "")}
			o.Status.Incidents = []*metav1.Incident{{Id: alarm.DiskFailed.ID, Severity: "critical", Title: "Both", Alarms: []uint32{0, 1, 2}}}
		})
		c.raise(time.Minute, failed, raised(alarm.NoGateway, ""))
		c.raise(time.Minute, failed)
		c.history("warning: "+disk+"; now "+disk, "critical: No gateway is up; 1 min", "critical: Both; 2 min")
	})
}

// TestNextMachineIsNextIncident: a machine that fails while the replicas of another still catch up is not hidden.
func TestNextMachineIsNextIncident(t *testing.T) {
	simulate(t, func(c *cluster) {
		lagging := raised(alarm.Lagging, "")
		c.raise(2*time.Minute, raised(alarm.MachineDown, "machine m1"))
		c.raise(time.Minute, lagging)
		part := raised(alarm.Lagging, "")
		part.PartOf = alarm.MachineDown.ID
		c.raise(time.Minute, raised(alarm.MachineDown, "machine m2"), part)
		c.raise(time.Minute)
		c.history("warning: A machine is down; 1 min", "warning: A machine is down; 4 min")
	})
}

// TestRestartIsOneIncident: the daemons of a service that restarts are down too briefly for an alarm about their machine.
func TestRestartIsOneIncident(t *testing.T) {
	simulate(t, func(c *cluster) {
		on := func(machine string, k *alarm.Kind, subject string) *metav1.Alarm {
			a := raised(k, subject)
			a.Machine = machine
			return a
		}
		c.raise(5*time.Second, on("m2", alarm.ChunkserverDown, "chunkserver 2"), raised(alarm.Degraded, ""),
			on("m2", alarm.GatewayDown, "gateway m2"), on("m2", alarm.MetaserverDown, "metaserver m2"))
		c.raise(time.Minute)
		const restart = "warning: Several daemons on m2 are down; 0 min"
		c.history(restart)
		c.raise(time.Minute, on("m3", alarm.GatewayDown, "gateway m3"))
		c.history("warning: A gateway is down; now A gateway is down", restart)
	})
}

// TestEndedIncidentNeverChanges: the same failure, a worse one and a symptom each get a record of their own.
func TestEndedIncidentNeverChanges(t *testing.T) {
	simulate(t, func(c *cluster) {
		gateway := raised(alarm.GatewayDown, "gateway m2")
		gateway.Machine = "m2"
		var want []string
		for _, step := range []struct {
			alarm *metav1.Alarm
			title string
		}{
			{gateway, "A gateway is down"},
			{gateway, "A gateway is down"},
			{raised(alarm.MachineDown, "machine m2"), "A machine is down"},
			{raised(alarm.Degraded, ""), alarm.Degraded.GeneralTitle()},
		} {
			c.raise(time.Minute, step.alarm)
			c.raise(10 * time.Second)
			want = slices.Insert(want, 0, "warning: "+step.title+"; 1 min")
			c.history(want...)
		}
	})
}

// TestNextStageIsAwaited: an incident does not end while its next alarm is about to start.
func TestNextStageIsAwaited(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.raise(time.Minute, raised(alarm.MachineDown, "machine m2"))
		c.raise(time.Second)
		c.raise(time.Minute, raised(alarm.Lagging, ""))
		c.raise(time.Minute)
		c.history("warning: A machine is down; 2 min")
	})
}

// TestOutageIsRecordedAfterwards: a time without a term is an incident, unless it is short, follows a shutdown, or may only
// be one without heartbeats.
func TestOutageIsRecordedAfterwards(t *testing.T) {
	simulate(t, func(c *cluster) {
		outage := func(d time.Duration) {
			c.heard = time.Now().Add(-9 * time.Second)
			c.end()
			c.after(d)
			c.failOver("a")
			c.after(time.Minute)
		}
		outage(failoverMax)
		c.history()
		outage(3 * time.Minute)
		const recorded = "critical: No metadata service was available; 3 min"
		c.history(recorded)
		c.change(0, func(o *Observation) { o.Status.Shutdown = &metav1.Shutdown{} })
		outage(time.Hour)
		c.history(recorded)

		c.change(0, func(o *Observation) { o.Status.Shutdown = nil })
		c.raise(time.Minute, raised(alarm.NoGateway, ""))
		outage(time.Hour)
		c.history("critical: No gateway is up; now No gateway is up", recorded)
	})
}

// TestNoOutageWithoutEvidence: an old heartbeat does not prove an outage if another clock has dated it, or if a slow etcd has
// delayed the next one. The maintenance of the only metaserver's machine is planned work.
func TestNoOutageWithoutEvidence(t *testing.T) {
	for name, test := range map[string]struct {
		alarm       *metav1.Alarm
		maintenance *metav1.Maintenance
		next        string
		silence     time.Duration
		want        bool
	}{
		"other clock":          {alarm: raised(alarm.ChunkserverClock, "disk 1"), next: "b", silence: time.Hour},
		"disputed clock":       {alarm: raised(alarm.MetaserverClock, ""), next: "b", silence: time.Hour},
		"same clock":           {alarm: raised(alarm.ChunkserverClock, "disk 1"), next: "a", silence: time.Hour, want: true},
		"slow etcd":            {alarm: raised(alarm.EtcdSlow, ""), next: "b", silence: time.Minute},
		"slow etcd, long":      {alarm: raised(alarm.EtcdSlow, ""), next: "b", silence: time.Hour, want: true},
		"maintenance":          {maintenance: &metav1.Maintenance{}, next: "a", silence: time.Hour},
		"maintenance of other": {maintenance: &metav1.Maintenance{}, next: "b", silence: time.Hour, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.change(2*time.Hour, func(o *Observation) {
					o.Status.Machines = []*metav1.Machine{
						{Name: "m1", Maintenance: test.maintenance, KnownDaemons: []*metav1.MachineDaemon{{Role: "metaserver", Name: "a"}}},
					}
				})
				if test.alarm != nil {
					c.raise(time.Minute, test.alarm)
				}
				c.heard = time.Now().Add(-test.silence)
				c.failOver(test.next)
				c.after(time.Minute)
				all, _, _ := c.log.Incidents(c.t.Context(), 0, 100)
				if got := slices.ContainsFunc(all, func(i events.Incident) bool { return i.Cause == alarm.NoMetaserver.ID }); got != test.want {
					c.t.Errorf("incidents: %+v", all)
				}
			})
		})
	}
}
