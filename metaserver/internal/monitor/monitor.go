// Package monitor observes the cluster's status once a second. It records the changes as events and incidents, and passes
// the alarms on for notification.
//
// The table observed holds what was last seen, so that a new term reports only what has changed. Its keys begin with
// alarm/, incident/, task/, daemon/, machine/, exits/, repairs/ or term/. Backups omit the table, and a restore keeps it.
//
// Invariants:
//
//  1. Events are stored before the observations that they follow from. A failover may repeat an event, but loses none
//     that the next term can derive again.
//  2. Nothing ends because it cannot be seen: not in a term that is too young to know (settleTime), and not while the
//     daemon that reports it is down (hidden).
//  3. The number of alarms is bounded: see perKindMax.
package monitor

import (
	"context"
	"errors"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/notify"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// observeEvery is the interval between observations. A large cluster gets a longer one, so that they take at most
	// one part in idleFactor of the time.
	observeEvery = time.Second
	idleFactor   = 20
	// steadyAfter is how long an alarm or task has to be present, or absent, to count. The daemons of a machine do not
	// fail or return at the same moment.
	steadyAfter = 1500 * time.Millisecond
)

// Observation is the state of the cluster at one moment.
type Observation struct {
	// Status is nil if the term may have ended.
	Status   *metav1.ClusterStatusReply
	Tasks    []*metav1.Task
	Machines []*inventory.Machine
	// Reports are those of the supervisors, by machine id.
	Reports map[string]inventory.Report
	// Scrubs are the reports of the chunkservers about their scrubs.
	Scrubs map[layout.ChunkserverID]*metav1.Scrubbing
}

// Options configure a Monitor.
type Options struct {
	Store   events.Store
	Events  *events.Log
	Observe func(context.Context) Observation
	// Notify is called after each observation. It must not block.
	Notify func(notify.State)
	// Name is the name of this metaserver, and Machine that of its machine, or empty.
	Name, Machine string
	// Settle is the age at which a term has raised the alarms whose causes are older than itself.
	Settle time.Duration
	// LastHeard is the last heartbeat that an earlier term has stored, or zero. It stored one every LastHeardEvery.
	LastHeard      time.Time
	LastHeardEvery time.Duration
}

// Monitor observes the cluster during one term.
type Monitor struct {
	o     Options
	began time.Time

	alarms    records[alarmRecord]
	incidents records[incidentRecord]
	tasks     records[taskRecord]
	daemons   records[daemonRecord]
	machines  records[machineRecord]
	terms     records[termRecord]
	// exits counts the unplanned exits of supervised daemons.
	exits records[uint32]
	// repairs counts the blocks that each chunkserver has repaired since it started.
	repairs records[uint64]
	// alarmTimes and taskTimes say when this term has seen each alarm and task.
	alarmTimes, taskTimes sightings
}

// New returns a Monitor for a term that begins now.
func New(o Options) *Monitor {
	return &Monitor{
		o: o, began: time.Now(), alarmTimes: sightings{}, taskTimes: sightings{},
		alarms: newRecords[alarmRecord]("alarm/"), tasks: newRecords[taskRecord]("task/"), daemons: newRecords[daemonRecord]("daemon/"),
		machines: newRecords[machineRecord]("machine/"), terms: newRecords[termRecord]("term/"), exits: newRecords[uint32]("exits/"),
		incidents: newRecords[incidentRecord]("incident/"), repairs: newRecords[uint64]("repairs/"),
	}
}

func (m *Monitor) tables() []recordSet {
	return []recordSet{&m.incidents, &m.alarms, &m.tasks, &m.daemons, &m.machines, &m.terms, &m.exits, &m.repairs}
}

// Run observes the cluster until ctx is done or the Store becomes unusable.
func (m *Monitor) Run(ctx context.Context) error {
	loaded := false
	pause := observeEvery
	step := func(ctx context.Context) error {
		if !loaded {
			if err := m.load(ctx); err != nil {
				return err
			}
			loaded = true
			m.publishIncidents(nil, false, time.Now())
		}
		began := time.Now()
		if o := m.o.Observe(ctx); o.Status != nil {
			m.o.Notify(m.step(o, time.Now()))
		}
		pause = min(max(observeEvery, idleFactor*time.Since(began)), m.o.Settle/3+observeEvery)
		return m.store(ctx)
	}
	return metastore.Loop{Pause: func() time.Duration { return pause }, StepFirst: true, Step: step}.Run(ctx)
}

// step records the events that follow from an observation, and returns the state for notifications.
func (m *Monitor) step(o Observation, now time.Time) notify.State {
	s := newStatus(o.Status)
	m.observeTerm(s)
	m.observeMachines(o, now)
	m.observeDaemons(s)
	m.observeRepairs(s, o.Scrubs)
	alarms := m.observeAlarms(s, now)
	m.observeTasks(s, o.Tasks, now)
	return notify.State{Alarms: alarms, Settled: !s.blind && now.Sub(m.began) >= m.o.Settle, Console: s.console()}
}

func (m *Monitor) load(ctx context.Context) error {
	return m.o.Store.Load(ctx, table, func(key string, record []byte) error {
		for _, t := range m.tables() {
			t.load(key, record)
		}
		return nil
	})
}

// store writes the records that have changed. They stay in memory if etcd rejects them.
func (m *Monitor) store(ctx context.Context) error {
	for {
		var b metastore.Batch
		var done []func()
		for _, t := range m.tables() {
			done = append(done, t.changes(&b)...)
		}
		if b.Len() == 0 {
			return nil
		}
		if err := m.o.Events.Flush(ctx); err != nil {
			return err
		}
		if err := errors.Join(m.o.Store.Commit(ctx, &b), ctx.Err()); err != nil {
			return err
		}
		for _, f := range done {
			f()
		}
	}
}

// sighting is an unbroken period in which something was seen.
type sighting struct{ first, last time.Time }

// sightings are those of this term, by key.
type sightings map[string]sighting

// see notes that key is present, and reports whether it has been for long enough to count.
func (s sightings) see(key string, now time.Time) bool {
	seen, ok := s[key]
	if !ok {
		seen.first = now
	}
	s[key] = sighting{seen.first, now}
	return now.Sub(seen.first) >= steadyAfter
}
