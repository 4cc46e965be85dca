package inventory

import (
	"cmp"
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// reportLife is how long a supervisor's report describes its daemons.
	reportLife = 5 * time.Second
	// unsupervisedAfter is how long a machine's daemons run without a supervisor before they count as started by hand.
	unsupervisedAfter = time.Minute
	// refreshEvery is the interval at which the time of a machine's last call is stored. With more than 100 machines,
	// it is refreshEach for each of them.
	refreshEvery, refreshEach = 10 * time.Second, 100 * time.Millisecond
	// metaserversMax bounds the metaservers of one machine.
	metaserversMax = 16
)

// Record is what is known of a machine. It is replaced, never modified.
type Record struct {
	// Supervised is true if "ashlar machine run" runs the daemons. The next five fields come from its reports.
	Supervised bool     `json:"supervised,omitempty"`
	Address    string   `json:"address,omitempty"`
	Zone       string   `json:"zone,omitempty"`
	Version    string   `json:"version,omitempty"`
	ConsoleURL string   `json:"console_url,omitempty"`
	Daemons    []Daemon `json:"daemons,omitempty"`
	// Metaservers are those that have taken part in the election from this machine.
	Metaservers []Metaserver `json:"metaservers,omitempty"`
	// SeenUnixMs is the time of the machine's last call, or 0 if none is known.
	SeenUnixMs int64 `json:"seen_unix_ms,omitempty"`
}

// Daemon is a daemon that a supervisor should run.
type Daemon struct {
	Role    string `json:"role"`
	Address string `json:"address,omitempty"`
	Dir     string `json:"dir,omitempty"`
}

// Metaserver is a metaserver that has been a candidate.
type Metaserver struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	Version string `json:"version,omitempty"`
}

// Is reports whether c is this metaserver.
func (m Metaserver) Is(c election.Candidate) bool { return m.Name == c.Name && m.Address == c.Address }

// Process is the state of a supervised daemon.
type Process struct {
	// State is as in metav1.DaemonStatus.
	State    string
	Version  string
	Restarts uint32
	// Failing is true if the daemon does not start or keeps exiting.
	Failing bool
	Error   string
}

// Machine is the state of a machine at one moment.
type Machine struct {
	*auth.Machine
	Record
	// Heard is true if the machine has called in this term. Silent is the time since then, or else the age of the term.
	Heard  bool
	Silent time.Duration
	// Processes has the state of each of Daemons. It is nil without a recent report.
	Processes   []Process
	ConfigError string
	// Installed, Order, Run, SystemDisks and Load are as in metav1.ReportMachineRequest. They are unset without a recent report.
	Installed   *metav1.InstalledBinary
	Order       *metav1.OrderStatus
	Run         string
	SystemDisks []*metav1.SystemDisk
	Load        *metav1.MachineLoad
	// Following names the daemons that poll the trust state, as in metav1.FollowRequest.
	Following []string
	// Chunkservers are those that have presented the machine's certificate. They may have been removed since.
	Chunkservers []layout.ChunkserverID
}

// OnlyMetaserver reports whether a machine with these roles can be a witness. The role metaserver includes the role worker.
func OnlyMetaserver[R ~string](roles []R) bool {
	has := func(r trust.Role) bool { return slices.Contains(roles, R(r)) }
	return has(trust.Metaserver) && !has(trust.Chunkserver) && !has(trust.Gateway)
}

// Machines returns all machines, sorted by name.
func (v *Inventory) Machines() []*Machine {
	c, now := v.o.Credentials, v.o.Now()
	chunkservers := map[string][]layout.ChunkserverID{}
	for id, machine := range c.State().Chunkservers {
		chunkservers[machine] = append(chunkservers[machine], layout.ChunkserverID(id))
	}
	var all []*Machine
	for _, rec := range c.Machines() {
		m := &Machine{Machine: rec, Following: c.Followers.Daemons(rec.ID), Chunkservers: chunkservers[rec.ID]}
		if !slices.Contains(rec.Roles, trust.Metaserver) {
			m.Following = slices.DeleteFunc(m.Following, func(name string) bool {
				kind, _, _ := strings.Cut(name, " ")
				return needsMetaserverRole(kind)
			})
		}
		slices.Sort(m.Chunkservers)
		v.describe(m, c.Followers.LastCall(rec.ID), now)
		all = append(all, m)
	}
	assignMetaservers(all, v.o.Candidates())
	return all
}

// describe fills in a machine from its stored record and its latest report. seen is the time of the last call from one
// of its daemons, or zero.
func (v *Inventory) describe(m *Machine, seen, now time.Time) {
	v.mu.RLock()
	stored := v.mu.stored[m.ID]
	s := v.mu.supervisors[m.ID]
	v.mu.RUnlock()
	m.Record = *cmp.Or(stored, &Record{})
	reported := v.began
	if s != nil {
		reported = s.At
		if reported.After(seen) {
			seen = reported
		}
		m.Supervised = true
		m.Address = s.GetAddress()
		m.Zone = s.GetZone()
		m.Version = s.GetVersion()
		m.ConsoleURL = s.GetConsoleUrl()
		m.Daemons = nil
		for _, d := range s.GetDaemons() {
			m.Daemons = append(m.Daemons, Daemon{d.GetRole(), d.GetAddress(), d.GetDir()})
		}
	}
	if s != nil && now.Sub(s.At) <= reportLife {
		m.Processes = s.processes(now)
		m.ConfigError = s.GetConfigError()
		m.Installed = s.GetInstalled()
		m.Order = s.GetOrder()
		m.Run = s.GetRun()
		m.SystemDisks = s.GetSystemDisks()
		m.Load = s.GetLoad()
	}
	m.Heard, m.Silent = !seen.IsZero(), now.Sub(cmp.Or(seen, v.began))
	if !m.Heard {
		return
	}
	if seen.Sub(reported) > unsupervisedAfter {
		m.Record = Record{Metaservers: m.Metaservers}
	}
	m.SeenUnixMs = seen.UnixMilli()
}

// processes returns the state of the daemons in the report.
func (s *supervisor) processes(now time.Time) []Process {
	out := []Process{}
	for _, d := range s.GetDaemons() {
		h := s.histories[d.GetName()]
		p := Process{State: d.GetState(), Version: d.GetVersion(), Restarts: d.GetRestarts(), Failing: h.failing(now), Error: d.GetError()}
		if p.Failing {
			p.Error = cmp.Or(h.cause, p.Error)
		}
		out = append(out, p)
	}
	return out
}

// runs reports whether a metaserver with an address runs on the machine now.
func (m *Machine) runs(address string) bool {
	return slices.Contains(m.Following, "metaserver "+address) ||
		m.Processes != nil && slices.ContainsFunc(m.Daemons, func(d Daemon) bool { return d.Role == string(trust.Metaserver) && d.Address == address })
}

// assignMetaservers adds each candidate to the machine on which it runs. It replaces the entry that it had under another
// name or address, or on another machine. A supervisor that is not configured to run a metaserver has no entry.
func assignMetaservers(all []*Machine, candidates []election.Candidate) {
	for _, m := range all {
		m.Metaservers = slices.Clone(m.Metaservers)
		if m.Processes != nil && !slices.ContainsFunc(m.Daemons, func(d Daemon) bool { return d.Role == string(trust.Metaserver) }) {
			m.Metaservers = nil
		}
	}
	for _, c := range candidates {
		at := slices.IndexFunc(all, func(m *Machine) bool { return m.runs(c.Address) })
		if at < 0 {
			continue
		}
		for i, m := range all {
			m.Metaservers = slices.DeleteFunc(m.Metaservers, func(old Metaserver) bool {
				moved := old.Name == c.Name && !slices.ContainsFunc(candidates, old.Is)
				return old.Is(c) || moved || i == at && old.Address == c.Address
			})
		}
		if m := all[at]; len(m.Metaservers) < metaserversMax {
			m.Metaservers = append(m.Metaservers, Metaserver{c.Name, c.Address, c.Version})
		}
	}
	for _, m := range all {
		m.Metaservers = slices.SortedFunc(slices.Values(m.Metaservers), func(a, b Metaserver) int {
			return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Address, b.Address))
		})
	}
}

// storeMachines stores the records that have changed, and deletes those of machines that are gone.
func (v *Inventory) storeMachines(ctx context.Context) error {
	return v.w.Update(ctx, func(x *metastore.Tx) error {
		all := v.Machines()
		now := v.o.Now()
		every := max(refreshEvery, time.Duration(len(all))*refreshEach)
		known := map[string]bool{}
		for _, m := range all {
			known[m.ID] = true
			old := *cmp.Or(v.mu.stored[m.ID], &Record{})
			if m.Silent < reportLife && time.UnixMilli(m.SeenUnixMs).Sub(time.UnixMilli(old.SeenUnixMs)).Abs() < every {
				old.SeenUnixMs = m.SeenUnixMs // not worth a transaction yet
			}
			if !reflect.DeepEqual(old, m.Record) && !full(x) {
				v.put(x, m.ID, &m.Record)
			}
		}
		for id := range v.mu.stored {
			if !known[id] && !full(x) {
				x.Delete(machineTable, id)
				x.Apply(func() { delete(v.mu.stored, id) })
			}
		}
		x.Apply(func() {
			maps.DeleteFunc(v.mu.supervisors, func(id string, s *supervisor) bool { return !known[id] && now.Sub(s.At) > reportLife })
			v.Disks.keepOnly(known)
			maps.DeleteFunc(v.mu.orders, func(id string, _ *metav1.MachineOrder) bool { return !known[id] })
		})
		return nil
	})
}

func (v *Inventory) put(x *metastore.Tx, id string, r *Record) {
	x.Put(machineTable, id, r)
	x.Apply(func() { v.mu.stored[id] = r })
}

// RemoveMetaserver forgets a metaserver that is down.
func (v *Inventory) RemoveMetaserver(ctx context.Context, name string) error {
	return v.w.Update(ctx, func(x *metastore.Tx) error {
		candidates := v.o.Candidates()
		gone := func(s Metaserver) bool { return s.Name == name && !slices.ContainsFunc(candidates, s.Is) }
		for _, m := range v.Machines() {
			if slices.ContainsFunc(m.Metaservers, gone) {
				m.Metaservers = slices.DeleteFunc(m.Metaservers, gone)
				v.put(x, m.ID, &m.Record)
				return nil
			}
		}
		if slices.ContainsFunc(candidates, func(c election.Candidate) bool { return c.Name == name }) {
			return apierr.New(apierr.Precondition, "metaserver %s is up: stop it first, and remove it when it is down", name)
		}
		return apierr.New(apierr.NotFound, "there is no metaserver %q: see ashlar cluster status", name)
	})
}
