package noquorum

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/outage"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// roundEvery is the pause between two rounds.
	roundEvery = time.Second
	// readMax is how long etcd may take to respond.
	readMax = 2 * time.Second
	// externalMax is how long an external etcd may be silent before that is an incident. It may only be slow, and unlike the
	// built-in one it cannot be asked for its leader.
	externalMax = 8 * time.Second
	// startMax is how long a new metaserver gives the cluster to start before it reports an incident. A command that is run
	// right after the start then waits for the cluster.
	startMax = metaclient.AdminTimeout
	// bootHolds is how long, in hold times, a metaserver that has never seen an active one waits before it notifies: 10 minutes
	// by default. The other machines may take that long to boot.
	bootHolds = 20
	// turnEvery is the delay between the turns of two metaservers to notify. It is longer than a round, and than the
	// difference between the times at which they notice an outage.
	turnEvery = 20 * time.Second
	// impairedFor is how long a link counts as impaired after a probe has found it so. One that loses packets also has probes
	// that succeed, and others that get no response.
	impairedFor = 30 * time.Second
)

// Options configure a Watcher.
type Options struct {
	Log *zap.Logger
	// Identity authenticates this machine. It may be nil.
	Identity *trust.Identity
	// Cluster is the cluster's name. Name and Address are those of this metaserver.
	Cluster, Name, Address string
	Etcd                   *etcdclient.Client
	// Candidates returns the known metaservers, the active one first. It returns none unless one is known to be active.
	Candidates func() []election.Candidate
	// ShuttingDown reads from etcd whether the cluster is shutting down.
	ShuttingDown func(context.Context) (bool, error)
	// Backup returns the path of the newest backup of the metadata, or "".
	Backup func() string
	// Sealer returns the key of the channels' secrets.
	Sealer func() (*seal.Sealer, error)
	// File exists while this metaserver has notifications to send. It is empty without a data directory.
	File string
	// Hold is how long an outage has to last before it is notified.
	Hold time.Duration
}

// Watcher watches for an outage. Only Incident and Notifying are safe to call beside Run.
type Watcher struct {
	o         Options
	incident  atomic.Pointer[metav1.Incident]
	notifying atomic.Bool

	started time.Time
	// known are the addresses of the metaservers when one was last active, or nil if none has been.
	known []string
	// planned means that the cluster was shutting down when etcd last responded.
	planned bool
	// since is when the outage was noticed, or zero. taken means that another metaserver notifies of it.
	since time.Time
	taken bool
	// metadata is nil outside an outage, and without a usable backup. path is the file from which it was read.
	metadata *metadata
	path     string
	// impaired has the last probe of each machine that found the link impaired, by the machine's name.
	impaired map[string]sighting
	// messenger is nil unless this metaserver notifies.
	messenger *messenger
}

// sighting is the outcome of a probe with its time.
type sighting struct {
	probe.Outcome
	at time.Time
}

// New returns a Watcher that does nothing until Run is called.
func New(o Options) *Watcher { return &Watcher{o: o, impaired: map[string]sighting{}} }

// Incident returns the current outage, or nil. The caller must not modify it.
func (w *Watcher) Incident() *metav1.Incident {
	incident := w.incident.Load()
	if incident == nil || len(w.o.Candidates()) > 0 || w.etcdFacts() == nil {
		return nil
	}
	return incident
}

// Notifying reports whether this metaserver sends the notifications of the current outage.
func (w *Watcher) Notifying() bool { return w.notifying.Load() }

// Run watches until ctx is done.
func (w *Watcher) Run(ctx context.Context) {
	w.started = time.Now()
	if _, err := os.Stat(w.o.File); err == nil {
		w.startMessenger(ctx, w.started)
	}
	for wait.Sleep(ctx, roundEvery) == nil {
		w.round(ctx)
	}
	if w.messenger != nil {
		w.messenger.stop()
	}
}

func (w *Watcher) round(ctx context.Context) {
	read, cancel := context.WithTimeout(ctx, readMax)
	defer cancel()
	planned, err := w.o.ShuttingDown(read)
	if err == nil {
		w.planned = planned
	}
	if candidates := w.o.Candidates(); len(candidates) > 0 {
		w.known = nil
		for _, c := range candidates {
			w.known = append(w.known, c.Address)
		}
		w.end()
		return
	}
	if err == nil || w.known == nil && time.Since(w.started) < startMax {
		w.undecided()
		return
	}
	others, none := w.askOthers(ctx)
	if !none {
		w.end()
		return
	}
	if w.since.IsZero() {
		w.since = time.Now()
	}
	incident := w.describe(ctx)
	if ctx.Err() != nil {
		return
	}
	if old := w.incident.Swap(incident); incident != nil && old.GetTitle() != incident.GetTitle() {
		w.o.Log.Error(outage.Headline(incident), zap.String("impact", incident.GetImpact()))
	}
	due := w.due(others)
	if w.messenger == nil && incident != nil && due {
		w.startMessenger(ctx, w.since)
	}
	if w.messenger != nil {
		w.messenger.raise(incident)
	}
}

// askOthers returns the states of the other metaservers. none is set if none of them is active or knows of an active one.
func (w *Watcher) askOthers(ctx context.Context) (others []metaclient.State, none bool) {
	addresses := slices.Concat(w.known, trust.MetaserverAddresses(w.o.Identity.Addresses()))
	addresses = slices.Compact(slices.Sorted(slices.Values(addresses)))
	addresses = slices.DeleteFunc(addresses, func(a string) bool { return a == w.o.Address })
	client, err := metaclient.Dial(addresses, metaclient.Options{Identity: w.o.Identity})
	if err != nil { // there are no others
		return nil, true
	}
	defer client.Close() //nolint:errcheck // nothing is lost
	return outage.Survey(ctx, client)
}

// describe returns the incident, or nil unless etcd is known to lack its quorum.
func (w *Watcher) describe(ctx context.Context) *metav1.Incident {
	w.loadMetadata()
	facts := outage.Facts{Self: w.o.Identity.Machine().Name}
	if facts.Self == "" {
		facts.Self = w.o.Name
	}
	facts.Machines, facts.Data = survey(ctx, w.o.Identity, w.metadata)
	w.rememberImpaired(facts.Machines)
	facts.Etcd = w.etcdFacts()
	if facts.Etcd == nil || facts.Etcd.External && time.Since(w.since) < externalMax {
		return nil
	}
	return facts.Incident()
}

// rememberImpaired gives each machine the outcome of a recent probe that found its link impaired, unless its service has stopped.
func (w *Watcher) rememberImpaired(machines []*outage.Machine) {
	for _, m := range machines {
		switch last := w.impaired[m.Name]; {
		case m.Result.Impaired():
			w.impaired[m.Name] = sighting{m.Outcome, time.Now()}
		case m.Result != probe.Refused && time.Since(last.at) < impairedFor:
			m.Outcome = last.Outcome
		}
	}
}

// etcdFacts returns what an etcd that does not respond lacks. It returns nil if it has a leader or refuses this
// metaserver, which reports that by itself.
func (w *Watcher) etcdFacts() *outage.Etcd {
	problem := w.o.Etcd.Problem()
	var lacking *etcdclient.QuorumError
	switch {
	case errors.As(problem, &lacking):
		return &outage.Etcd{
			Missing: lacking.Missing, Needed: lacking.Needed, Survivor: lacking.Survivor,
			Restored: lacking.Restored, Diverged: lacking.Diverged,
		}
	case problem != nil || w.o.Etcd.Builtin():
		return nil
	}
	return &outage.Etcd{External: true}
}

// loadMetadata reads the newest backup, unless it has been read.
func (w *Watcher) loadMetadata() {
	path := w.o.Backup()
	if path == w.path {
		return
	}
	w.path = path
	var err error
	w.metadata, err = readMetadata(path)
	if err != nil {
		w.o.Log.Warn("cannot read the metadata backup: the impact of an outage is unknown, and no notification is sent", zap.Error(err))
	}
}

// due reports whether it is this metaserver's turn to notify.
func (w *Watcher) due(others []metaclient.State) bool {
	delay := w.o.Hold
	if w.known == nil {
		delay *= bootHolds
	}
	for _, s := range others {
		w.taken = w.taken || s.Standby.GetNotifying()
		if s.Address < w.o.Address {
			delay += turnEvery
		}
	}
	return !w.taken && !w.planned && time.Since(w.since) >= delay
}

// startMessenger makes this metaserver the one that notifies, if it has the channels.
func (w *Watcher) startMessenger(ctx context.Context, since time.Time) {
	w.loadMetadata()
	if w.metadata == nil || len(w.metadata.channels) == 0 {
		return
	}
	var err error
	w.messenger, err = startMessenger(ctx, &w.o, w.metadata, since)
	if err != nil {
		w.o.Log.Warn("cannot send notifications", zap.Error(err))
		w.taken = true // the error would recur in each round
		return
	}
	w.notifying.Store(true)
}

// undecided handles a round in which no metaserver is known to be active, but there is no outage to describe either.
func (w *Watcher) undecided() {
	w.incident.Store(nil)
	w.since = time.Time{}
	if w.messenger != nil {
		w.messenger.raise(nil)
	}
}

// end handles a round in which a metaserver is active.
func (w *Watcher) end() {
	w.incident.Store(nil)
	w.since = time.Time{}
	w.taken = false
	clear(w.impaired)
	w.metadata = nil
	w.path = ""
	if w.messenger == nil || !w.messenger.end() {
		return
	}
	w.messenger.stop()
	w.messenger = nil
	w.notifying.Store(false)
	if err := os.Remove(w.o.File); err != nil && !errors.Is(err, fs.ErrNotExist) {
		w.o.Log.Warn("cannot remove the record of sent notifications", zap.Error(err))
	}
}
