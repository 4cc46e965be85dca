package namespace

import (
	"context"
	mrand "math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/metaserver/internal/clones"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/refuse"
	"github.com/ashlar-storage/ashlar/metaserver/internal/revoke"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Doubt is the reason why no host may use a volume whose record was restored from an older one. It is empty for other
// volumes.
type Doubt string

const (
	// DoubtReserved means that hosts have registered, and one of them may have been fenced off since.
	DoubtReserved Doubt = "reserved"
	// DoubtDeleted means that the volume was deleted since, and its data are gone.
	DoubtDeleted Doubt = "deleted"
)

// Limits of the check of restored volumes.
const (
	// doubtsMax bounds the check of all volumes, doubtsAtOnce the volumes checked at the same time.
	doubtsMax, doubtsAtOnce = 10 * time.Second, 64
	// doubtCopysets bounds the copysets asked for a volume. One answer is enough, because all copysets get each new
	// generation.
	doubtCopysets = 3
)

// doubts compares the access generations on record with those in the copysets. A higher one there means that a host
// was fenced off or the volume deleted.
func (vs *Volumes) doubts(ctx context.Context) map[layout.VolumeID]Doubt {
	out := map[layout.VolumeID]Doubt{}
	if vs.n.o.Raiser == nil {
		return out
	}
	ctx, cancel := context.WithTimeout(ctx, doubtsMax)
	defer cancel()
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(doubtsAtOnce)
	for v := range vs.all() {
		if v.Deleting {
			continue
		}
		g.Go(func() error {
			if d := vs.doubt(ctx, v); d != "" {
				mu.Lock()
				defer mu.Unlock()
				out[v.ID] = d
			}
			return nil
		})
	}
	_ = g.Wait()
	return out
}

func (vs *Volumes) doubt(ctx context.Context, v *VolumeRecord) Doubt {
	reserved := vs.n.Reservations.registered(v.ID)
	copysets := v.Copysets()
	mrand.Shuffle(len(copysets), func(i, j int) { copysets[i], copysets[j] = copysets[j], copysets[i] })
	for _, c := range copysets[:min(len(copysets), doubtCopysets)] {
		attempt, cancel := context.WithTimeout(ctx, revoke.AttemptMax)
		has, err := vs.n.o.Raiser.RaiseAccess(attempt, c, v.ID, v.Access)
		cancel()
		switch {
		case err != nil:
			continue
		case has == layout.DeletedAccess:
			return DoubtDeleted
		case has <= v.Access:
			return ""
		case reserved:
			return DoubtReserved
		}
		return ""
	}
	if reserved {
		return DoubtReserved
	}
	return ""
}

// Access returns the access generation of a volume on record. It returns layout.DeletedAccess for a volume that hosts
// can not use.
func (vs *Volumes) Access(id layout.VolumeID) layout.AccessGeneration {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	if v := vs.mu.records[id]; v != nil && !v.Deleting && v.Doubt == "" {
		return v.Access
	}
	return layout.DeletedAccess
}

// Accept gives a restored volume to its hosts. It ends one obstacle at a time, because each needs its own decision: a
// DoubtReserved, then a reconciliation that cannot finish, then an import. Any other volume stays as it is.
func (vs *Volumes) Accept(ctx context.Context, name string) (*VolumeRecord, error) {
	var rec *VolumeRecord
	err := vs.n.w.Update(ctx, func(x *metastore.Tx) error {
		old, err := vs.named(name)
		if err != nil {
			return err
		}
		next := *old
		switch rec = old; {
		case old.Doubt == DoubtDeleted:
			return refuse.As(refuse.State, "volume %q was deleted after the records were saved, and its data are gone: delete it (ashlar volume delete %s --now)",
				name, name)
		case old.Doubt != "":
			next.Doubt = ""
		case old.reconciling():
			if err := vs.n.Restores.skip(&next); err != nil {
				return err
			}
		case old.ImportUnknown():
			next = *vs.n.Access.nextRights(old.ID)
			next.Clone.Work = clones.Work{}
			x.Apply(vs.n.revoker.Wake)
		default:
			return nil
		}
		rec = &next
		vs.put(x, rec)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return rec, nil
}
