package auth

import (
	"context"
	"crypto/sha256"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// silentAfter is the time without a report after which a daemon counts as silent.
	silentAfter = 10 * trust.FollowEvery
	// completeAfter is how long after the start of a term all running daemons have reported.
	completeAfter = 3 * trust.FollowEvery
	// daemonsMax bounds the daemons of one machine. daemonMax bounds a daemon's name, in bytes.
	daemonsMax, daemonMax = 1000, 300
	// revisionStepMax bounds how far one machine can raise the revision in a term. It is about 280 years in milliseconds.
	revisionStepMax = 1 << 43
	// endsSoon is the remaining lifetime below which an unrenewed certificate raises an alarm.
	endsSoon = 60 * 24 * time.Hour
)

// Report is a daemon's report of its trust state. See metav1.FollowRequest for the fields.
type Report struct {
	Daemon        string
	Revision      uint64
	Authority     []byte
	ExpiresUnixMs int64
	Time          time.Time
	// From is the caller's address, without the port.
	From string
}

// report is a Report with its arrival time.
type report struct {
	Report
	at time.Time
}

// Followers holds each daemon's latest report in this term.
type Followers struct {
	c     *Credentials
	began time.Time
	// outrun has the ids of the machines for whose higher revision the State's has been raised.
	outrun sync.Map

	mu       sync.Mutex
	machines map[string]map[string]report // by machine id and daemon name
	readings map[string]clockReading      // by machine id
}

// Follow records the report of a daemon with a certificate, and reports whether its machine is being removed. After a
// restore it registers a machine that the metadata lacks, and raises the revision if the daemon would otherwise ignore
// the State.
func (r *Followers) Follow(ctx context.Context, from *trust.Caller, p *Report) (leave bool, err error) {
	c := r.c
	if c.State().Access == AccessOpen {
		return false, errOpen
	}
	if len(p.Daemon) > daemonMax || len(p.Authority) > sha256.Size || !r.note(from.ID, p) {
		return false, apierr.New(apierr.Exhausted, "a machine can have at most %d daemons, each with a name of at most %d bytes", daemonsMax, daemonMax)
	}
	m := c.Find(from.ID)
	_, outrun := r.outrun.Load(from.ID)
	ahead := p.Revision > c.State().Revision && !outrun
	if m != nil && !ahead {
		return c.Removals.Stopping(m), nil
	}
	return false, c.update(ctx, func(x *metastore.Tx) error {
		if ahead {
			// The lost revisions may be from a clock that was ahead, so the time alone need not exceed them.
			s := c.State().next(c.o.Now())
			s.Revision = max(s.Revision, min(p.Revision, s.Revision+revisionStepMax)+1)
			c.put(x, s)
			c.o.Log.Warn("a daemon's trust state is newer than the metadata: redo the removals and setting changes made since the backup", zap.String("machine", from.Name))
			x.Apply(func() { r.outrun.Store(from.ID, true) })
		}
		if c.mu.machines[from.ID] == nil && !c.State().HasRemoved(from.ID) {
			c.putMachine(x, &Machine{
				ID: from.ID, Name: from.Name, Roles: from.Roles, From: from.Address,
				JoinedUnixMs: c.o.Now().UnixMilli(), ExpiresUnixMs: p.ExpiresUnixMs, Authority: p.Authority,
			})
		}
		return nil
	})
}

// note keeps a report and forgets the silent daemons of its machine. It returns false if the machine has too many
// daemons.
func (r *Followers) note(machine string, p *Report) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.machines[machine] == nil {
		r.machines[machine] = map[string]report{}
	}
	daemons := r.machines[machine]
	now := r.c.o.Now()
	maps.DeleteFunc(daemons, func(name string, d report) bool { return name == p.Daemon || now.Sub(d.at) > silentAfter })
	if len(daemons) >= daemonsMax {
		return false
	}
	daemons[p.Daemon] = report{*p, now}
	r.readings[machine] = clockReading{p.Time, now}
	return true
}

// Begin restarts the time that daemons have for their first report. Call it before the term accepts calls.
func (r *Followers) Begin() { r.began = r.c.o.Now() }

// Complete reports whether all running daemons have had time to report.
func (r *Followers) Complete() bool { return r.c.o.Now().Sub(r.began) >= completeAfter }

// running returns the reports of a machine's daemons that are not silent.
func (r *Followers) running(machine string) []report {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.c.o.Now()
	return slices.DeleteFunc(slices.Collect(maps.Values(r.machines[machine])), func(d report) bool { return now.Sub(d.at) > silentAfter })
}

// Daemons returns the sorted names of the daemons that run on a machine.
func (r *Followers) Daemons(machine string) (names []string) {
	for _, d := range r.running(machine) {
		names = append(names, d.Daemon)
	}
	slices.Sort(names)
	return names
}

// LastCall returns when a daemon of a machine last reported, or the zero time if none has in this term.
func (r *Followers) LastCall(machine string) (last time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range r.machines[machine] {
		if d.at.After(last) {
			last = d.at
		}
	}
	return last
}

// behind returns the names of the machines with a daemon that is not done. If silent is set, it includes machines
// without a running daemon. It does so too early in a term, when they may still report, and always for etcd's machine.
func (r *Followers) behind(silent bool, done func(*Report) bool) (names []string) {
	silent = silent || r.c.o.Now().Sub(r.began) < silentAfter
	for _, m := range r.c.Machines() {
		all := r.running(m.ID)
		if (silent || r.c.o.HasEtcd(m.ID)) && len(all) == 0 || slices.ContainsFunc(all, func(d report) bool { return !done(&d.Report) }) {
			names = append(names, m.Name)
		}
	}
	return names
}

// Unconfirmed returns the names of the machines that have not confirmed the current State.
func (r *Followers) Unconfirmed() []string {
	revision := r.c.State().Revision
	return r.behind(true, func(p *Report) bool { return p.Revision >= revision })
}

// clocks returns the machines whose clocks are far from this metaserver's, and the number of those that agree with it.
func (r *Followers) clocks() (off []string, agree int) {
	clocks := r.Clocks()
	for _, m := range r.c.Machines() {
		switch ahead, running := clocks[m.ID]; {
		case !running:
		case ahead.Abs() > clockMax:
			off = append(off, m.Name)
		default:
			agree++
		}
	}
	return off, agree
}

// clockDisputed reports whether most machines disagree with this metaserver's clock.
func (r *Followers) clockDisputed() bool {
	off, agree := r.clocks()
	return len(off) > agree
}

// ClockConfirmed reports whether more machines confirm this metaserver's clock than dispute it. A silent machine whose
// certificate appears expired counts as disputing it, because after a power failure this metaserver may be the first
// one up.
func (r *Followers) ClockConfirmed() bool {
	off, agree := r.clocks()
	against := len(off)
	for _, m := range r.c.Machines() {
		if m.ExpiresUnixMs < r.c.o.Now().UnixMilli() && len(r.running(m.ID)) == 0 {
			against++
		}
	}
	return r.Complete() && (against == 0 || against < agree)
}

// Problems returns the alarms about wrong clocks, certificates that expire soon or are no longer valid, and an
// authority in its last year.
func (r *Followers) Problems() (out []alarm.Alarm) {
	now, s := r.c.o.Now(), r.c.State()
	off, agree := r.clocks()
	if len(off) > agree {
		return []alarm.Alarm{alarm.MetaserverClock.Raise(alarm.With{"time": action.Time(now, action.Date)})}
	}
	for _, m := range r.c.Machines() {
		ends := s.Grace.extend(m.ExpiresUnixMs, now)
		switch left := time.UnixMilli(ends).Sub(now); {
		case slices.Contains(off, m.Name):
			out = append(out, alarm.MachineClock.Raise(alarm.With{"machine": m.Name}))
		case left < 0 || !slices.ContainsFunc(s.Authorities, func(a Authority) bool { return a.is(m.Authority) }):
			out = append(out, alarm.CertificateEnded.Raise(alarm.With{"machine": m.Name}))
		case left < endsSoon:
			out = append(out, alarm.CertificateEnds.Raise(alarm.With{"machine": m.Name, "time": action.Time(time.UnixMilli(ends), action.Date)}))
		}
	}
	if ends := s.authorityEnd(); !ends.IsZero() && ends.Sub(now) < trust.Life {
		out = append(out, alarm.AuthorityExpires.Raise(alarm.With{"time": action.Time(ends, action.Date)}))
	}
	return out
}

// Uncertified reports whether a standby of a closed cluster has had time to present a certificate with the role
// metaserver, but has not. A daemon reports only with a certificate that has its role.
func (r *Followers) Uncertified(address string, started time.Time) bool {
	now := r.c.o.Now()
	if r.c.State().Access != AccessClosed || now.Sub(r.began) < silentAfter || now.Sub(started).Abs() < silentAfter {
		return false
	}
	return !slices.ContainsFunc(r.c.Machines(), func(m *Machine) bool { return slices.Contains(r.Daemons(m.ID), "metaserver "+address) })
}
