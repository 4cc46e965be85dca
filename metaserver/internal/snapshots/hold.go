package snapshots

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// holdLife is how long a named hold lasts without renewal.
	holdLife = 2 * time.Minute
	// unnamedLife is the same for a client that only reads, and is therefore silent while its output stalls. A schedule
	// that runs every minute then has at most 30 snapshots more than its rules keep, which stays below perVolumeMax.
	unnamedLife = 30 * time.Minute
	// holdsMax bounds the holds of the cluster.
	holdsMax = 10_000
)

var holdName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[0-9A-Za-z]{0,64}$`) })

// hold protects a snapshot from deletion while an export reads it. It is a lease, but its record has no expiry time:
// each term gives the exporter a full lease period to renew it. Renewals therefore write nothing, and no clocks are
// compared.
type hold struct {
	Volume layout.VolumeID `json:"volume"`
	Cut    uint64          `json:"cut"`
	// Name is empty for the hold shared by all clients that specify no name. They never release it, so it only blocks
	// schedules.
	Name string `json:"name,omitempty"`
	// Caller and SinceUnixMs are for display.
	Caller      string `json:"caller,omitempty"`
	SinceUnixMs int64  `json:"since_unix_ms"`

	renewed time.Time
}

func (h *hold) key() string { return fmt.Sprintf("%016x/%016x/%s", uint64(h.Volume), h.Cut, h.Name) }

func (h *hold) version() layout.Base { return layout.Base{Volume: h.Volume, Version: h.Cut} }

func (h *hold) expired(now time.Time) bool {
	if h.Name == "" {
		return now.Sub(h.renewed) > unnamedLife
	}
	return now.Sub(h.renewed) > holdLife
}

// Holds manages the holds of exports. A hold is added while holding the turn, so it is never added to a snapshot that
// is being deleted.
type Holds struct {
	s      *Snapshots
	guards []func(*Record) Protection
	// mu is taken after the Writer's lock.
	mu struct {
		sync.Mutex
		all   map[layout.Base]map[string]*hold
		count int
	}
}

func newHolds(s *Snapshots) *Holds {
	hs := &Holds{s: s}
	hs.mu.all = map[layout.Base]map[string]*hold{}
	return hs
}

func (hs *Holds) load(ctx context.Context) error {
	return metastore.LoadAll(ctx, hs.s.o.Store, holdTable, func(_ string, h *hold) error {
		hs.add(h)
		return nil
	})
}

// add adds a hold that does not exist yet.
func (hs *Holds) add(h *hold) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if hs.mu.all[h.version()] == nil {
		hs.mu.all[h.version()] = map[string]*hold{}
	}
	h.renewed = hs.s.o.Now()
	hs.mu.all[h.version()][h.Name] = h
	hs.mu.count++
}

// renew renews a hold, and reports whether it exists. It also returns the total number of holds.
func (hs *Holds) renew(b layout.Base, name string) (found bool, count int) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h := hs.mu.all[b][name]
	if h != nil {
		h.renewed = hs.s.o.Now()
	}
	return h != nil, hs.mu.count
}

// Hold holds a snapshot for an export, or renews the hold. The name may be empty.
func (hs *Holds) Hold(ctx context.Context, b layout.Base, name string) error {
	if !holdName().MatchString(name) {
		return apierr.New(apierr.Invalid, "a hold name must consist of at most 64 letters and digits")
	}
	if found, _ := hs.renew(b, name); found {
		return nil
	}
	h := &hold{Volume: b.Volume, Cut: b.Version, Name: name, Caller: metastore.CallerOf(ctx), SinceUnixMs: hs.s.o.Now().UnixMilli()}
	err := hs.begin(ctx, h, true)
	if errors.As(err, new(*metastore.RefusedError)) { // a full etcd must not stop an export; the hold then lasts for this term
		return hs.begin(ctx, h, false)
	}
	return err
}

func (hs *Holds) begin(ctx context.Context, h *hold, store bool) error {
	return hs.s.update(metastore.Bookkeeping(ctx), func(x *metastore.Tx) error {
		if _, err := hs.s.Placed(h.Volume, h.Cut); err != nil {
			return err
		}
		switch found, count := hs.renew(h.version(), h.Name); {
		case found:
			return nil
		case count >= holdsMax:
			return apierr.New(apierr.Exhausted, "%d exports hold snapshots, which is the limit: try again when some have finished", count)
		}
		if err := hs.checkShare(h.Volume); err != nil {
			return err
		}
		if store {
			x.Put(holdTable, h.key(), h)
		}
		x.Apply(func() { hs.add(h) })
		return nil
	})
}

// checkShare returns an error if the owner of a volume may not have another hold. The caller holds the turn.
func (hs *Holds) checkShare(id layout.VolumeID) error {
	byVolume := map[layout.VolumeID]int{}
	hs.mu.Lock()
	u := Usage{What: "exports that hold snapshots", Used: hs.mu.count, Max: holdsMax, Remedy: "try again when some have finished"}
	for version, named := range hs.mu.all {
		byVolume[version.Volume] += len(named)
	}
	hs.mu.Unlock()
	return hs.s.o.CheckShare(id, u, func(id layout.VolumeID) int { return byVolume[id] })
}

// Release releases a named hold. It is not an error if the hold does not exist.
func (hs *Holds) Release(ctx context.Context, b layout.Base, name string) error {
	return hs.s.update(metastore.Bookkeeping(ctx), func(x *metastore.Tx) error {
		hs.mu.Lock()
		defer hs.mu.Unlock()
		if h := hs.mu.all[b][name]; h != nil && name != "" {
			h.renewed = time.Time{} // expires it even if etcd rejects the change
			hs.forget(x, h)
		}
		return nil
	})
}

// forget adds the removal of a hold to x.
func (hs *Holds) forget(x *metastore.Tx, h *hold) {
	x.Delete(holdTable, h.key())
	x.Apply(func() {
		hs.mu.Lock()
		defer hs.mu.Unlock()
		hs.mu.count--
		delete(hs.mu.all[h.version()], h.Name)
		if len(hs.mu.all[h.version()]) == 0 {
			delete(hs.mu.all, h.version())
		}
	})
}

// expire removes the records of some expired holds, so that the next term does not revive them.
func (hs *Holds) expire(ctx context.Context) {
	err := hs.s.update(ctx, func(x *metastore.Tx) error {
		hs.mu.Lock()
		defer hs.mu.Unlock()
		now := hs.s.o.Now()
		for _, named := range hs.mu.all {
			for _, h := range named {
				if x.Len() < volumesMax && h.expired(now) {
					hs.forget(x, h)
				}
			}
		}
		return nil
	})
	if err != nil { // the store reports its own errors
		hs.s.o.Log.Debug("cannot remove the records of expired holds", zap.Error(err))
	}
}

func (hs *Holds) run(ctx context.Context) error {
	step := func(ctx context.Context) error {
		hs.expire(ctx)
		return nil
	}
	return metastore.Loop{Every: time.Second, Step: step}.Run(ctx)
}

// holder returns the oldest unexpired hold on a snapshot, or nil. If unnamed is true, the unnamed hold counts too.
func (hs *Holds) holder(r *Record, unnamed bool) (oldest *hold) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	for _, h := range hs.mu.all[r.Version()] {
		counts := (unnamed || h.Name != "") && !h.expired(hs.s.o.Now())
		if counts && (oldest == nil || h.SinceUnixMs < oldest.SinceUnixMs) {
			oldest = h
		}
	}
	return oldest
}

// checkUnheld returns an error if a snapshot cannot be deleted because an export or a job holds it.
func (hs *Holds) checkUnheld(v *Volume, r *Record) error {
	h := hs.holder(r, false)
	if h == nil {
		return hs.checkUnguarded(v, r)
	}
	by := ""
	if h.Caller != "" {
		by = " by " + h.Caller
	}
	return apierr.New(apierr.Precondition, "snapshot %[1]s is held by an export, started%[2]s at %[3]s UTC: wait for the export or stop it. The hold of "+
		"a killed export expires within %.0[4]f minutes. To delete the snapshot now and fail the export, run ashlar volume snapshot delete %[1]s --force",
		v.Name+"@"+r.Name, by, time.UnixMilli(h.SinceUnixMs).UTC().Format(time.DateTime), holdLife.Minutes())
}

// Unheld returns an error if a volume cannot be deleted because an export or a job holds one of its snapshots. The
// caller holds the turn.
func (hs *Holds) Unheld(id layout.VolumeID) error {
	for _, r := range hs.s.of(id) {
		if r.State != Ready {
			continue
		}
		if err := hs.checkUnheld(hs.s.o.Volumes.Get(id), r); err != nil {
			return err
		}
	}
	return nil
}
