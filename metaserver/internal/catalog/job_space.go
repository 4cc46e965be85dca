package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// retryBytes is the space that each copyset must have before a job repeats writes that have failed.
	retryBytes = 1 << 20
	// spaceWaitLife is how long a job counts as waiting after its last attempt.
	spaceWaitLife = 15 * time.Second
)

// copysetBytes is a number of bytes in each replica of some copysets.
type copysetBytes = map[layout.CopysetID]uint64

// JobSpace decides whether the data of jobs fits: moves, flattens, imports, restores and standbys. They can be repeated and a
// host's write cannot, so they fill a disk only to placement.JobShare. Its checks use estimates, and the disks enforce the limit.
type JobSpace struct {
	cat *Catalog
	mu  struct {
		sync.Mutex
		waits map[layout.VolumeID]SpaceWait
	}
}

// SpaceWait describes an import, a restore or a standby that waits for space.
type SpaceWait struct {
	// Job is its kind.
	Job   string
	Cause string
	// Cancel is the command that ends it, unless that is the deletion of the volume.
	Cancel action.Text
	at     time.Time
}

// admit refuses a job that does not fit beside the running jobs of its pool. what names its volumes. The caller holds the turn
// or the lock.
func (js *JobSpace) admit(job, what, pool string, need copysetBytes) error {
	own := sumOf(need)
	if own == 0 {
		return nil
	}
	all := maps.Clone(need)
	for _, v := range js.cat.Volumes.mu.records {
		if v.Pool == pool {
			addBytes(all, js.unwritten(v))
		}
	}
	for _, v := range js.cat.Moves.mu.running {
		if v.Move.Pool == pool {
			addBytes(all, v.Move.remaining())
		}
	}
	short := js.cat.o.Space.Excess(all)
	if short.Disk == 0 {
		return nil
	}
	others := ""
	if bytes := sumOf(all) - own; bytes > 0 {
		others = fmt.Sprintf(" beside the %s that other jobs have yet to write (ashlar cluster tasks)", format.EstimatedSize(bytes))
	}
	return apierr.New(apierr.Exhausted, "%s does not fit into pool %q: the %s writes about %s per replica%s, and %s. "+
		"Free some space (ashlar cluster space), or add disks", what, pool, job, format.EstimatedSize(own), others, lack(job, short))
}

// checkRest returns an error if the rest of a running job does not fit. A part of it would be of no use, and take space from hosts.
func (js *JobSpace) checkRest(job string, need copysetBytes) error {
	short := js.cat.o.Space.Excess(need)
	if short.Disk == 0 {
		return nil
	}
	return fmt.Errorf("waiting for space for the rest of the data: %s", lack(job, short))
}

func lack(job string, short placement.Shortage) string {
	return fmt.Sprintf("chunkserver %d lacks %s for that, because the %s may fill a disk to at most %d %%",
		short.Disk, format.EstimatedSize(short.Need-short.Free), job, placement.JobShare)
}

// unwritten returns what the flatten, fill, import, restore or standby of a volume has yet to write, or nil. The space of a
// reserved volume is taken already.
func (js *JobSpace) unwritten(v *VolumeRecord) copysetBytes {
	bytes := v.Clone.Work.Bytes
	fills := v.Clone.Fills()
	for _, f := range fills {
		bytes = f.Bytes
	}
	flattening := v.Clone.Work.Kind == snapshots.WorkFlatten
	if bytes == 0 || v.Deleting || v.Reserved() || !flattening && !v.Clone.Preparing() && len(fills) == 0 {
		return nil
	}
	if !flattening {
		content, _ := js.cat.o.Space.Stored(v.CopyID(), v.copysets())
		bytes -= min(content, bytes)
	}
	return spread(v, bytes)
}

// spread divides bytes among the copysets of a volume, as if all its chunks had the same amount of data.
func spread(v *VolumeRecord, bytes uint64) copysetBytes {
	out := copysetBytes{}
	addChunks(out, v)
	all := float64(sumOf(out))
	for id, size := range out {
		out[id] = uint64(float64(bytes) * (float64(size) / all))
	}
	return out
}

func addBytes(to, more copysetBytes) {
	for id, bytes := range more {
		to[id] += bytes
	}
}

func sumOf(need copysetBytes) (sum uint64) {
	for _, bytes := range need {
		sum += bytes
	}
	return sum
}

// admitNew is admit for volumes that have no id yet, and get Work.Bytes of data each.
func (js *JobSpace) admitNew(job string, volumes []*VolumeRecord) error {
	for i, first := range volumes {
		need, what := copysetBytes{}, fmt.Sprintf("volume %q", first.Name)
		for k, v := range volumes {
			if v.Pool != first.Pool {
				continue
			}
			if k < i { // the pool has been checked
				break
			}
			if k > i {
				what = fmt.Sprintf("the group of volume %q", first.Name)
			}
			addBytes(need, spread(v, v.Clone.Work.Bytes))
		}
		if err := js.admit(job, what, first.Pool, need); err != nil {
			return err
		}
	}
	return nil
}

// AdmitRecovery returns an error unless the volumes of a recovery up to the named one fit into a pool. They have bytes of data
// in total, and no copysets yet.
func (js *JobSpace) AdmitRecovery(name, pool string, bytes uint64) error {
	js.cat.w.RLock()
	defer js.cat.w.RUnlock()
	copysets, _ := js.cat.o.Space.Candidates(pool)
	need := copysetBytes{}
	for _, c := range copysets {
		need[c.ID] = bytes / uint64(len(copysets))
	}
	return js.admit("recovery", fmt.Sprintf("volume %q", name), pool, need)
}

// AdmitImport records that the import of a new volume will write about so many bytes. If they do not fit, it deletes the
// volume and returns the refusal.
func (js *JobSpace) AdmitImport(ctx context.Context, id layout.VolumeID, bytes uint64) (refusal error) {
	err := js.cat.w.Update(ctx, func(x *metastore.Tx) error {
		v := js.cat.Volumes.get(id)
		if bytes == 0 || v == nil || v.Deleting || v.Reserved() || !v.importing() || v.Clone.Work.Bytes != 0 {
			return nil
		}
		x.Quiet = true
		next := *v
		next.Clone.Work.Bytes = min(bytes, uint64(v.Size))
		if refusal = js.admitNew("import", []*VolumeRecord{&next}); refusal != nil {
			return js.cat.Inbound.Discard(x, v)
		}
		js.cat.Volumes.put(x, &next)
		return nil
	})
	if err != nil {
		return err
	}
	return refusal
}

// CheckInbound returns an error if the restore or the standby of some volumes has to wait for space. retry means that its last
// step has failed, perhaps because the estimate of its data was too low.
func (js *JobSpace) CheckInbound(volumes []*VolumeRecord, retry bool) error {
	need := copysetBytes{}
	for _, v := range volumes {
		addBytes(need, js.unwritten(v))
		if retry {
			for _, id := range v.copysets() {
				need[id] = max(need[id], retryBytes)
			}
		}
	}
	if sumOf(need) > 0 {
		addBytes(need, js.olderThan(volumes))
	}
	return js.checkRest(string(volumes[0].Clone.Inbound.Kind), need)
}

// olderThan returns the space of the earlier restores and standbys that can still end. They go first, because several that share
// the space might all wait. They count whole, because the disks report their writes later than the leaders.
func (js *JobSpace) olderThan(volumes []*VolumeRecord) copysetBytes {
	first := slices.MinFunc(volumes, func(a, b *VolumeRecord) int { return cmp.Compare(a.ID, b.ID) })
	older := copysetBytes{}
	for _, v := range js.cat.Volumes.mu.records {
		if v.ID >= first.ID || v.Pool != first.Pool || v.Clone.Inbound.Kind == "" {
			continue
		}
		if rest := js.unwritten(v); sumOf(rest) > 0 && js.cat.o.Space.Excess(rest).Disk == 0 {
			addBytes(older, spread(v, v.Clone.Work.Bytes))
		}
	}
	return older
}

// NoteWait records that a job on a volume waits for space. It has to be repeated while that lasts.
func (js *JobSpace) NoteWait(id layout.VolumeID, w SpaceWait) {
	js.mu.Lock()
	defer js.mu.Unlock()
	if js.mu.waits == nil {
		js.mu.waits = map[layout.VolumeID]SpaceWait{}
	}
	w.at = time.Now()
	js.mu.waits[id] = w
}

// Waits returns the jobs that have recently waited for space. Some may have ended since.
func (js *JobSpace) Waits() map[layout.VolumeID]SpaceWait {
	js.mu.Lock()
	defer js.mu.Unlock()
	maps.DeleteFunc(js.mu.waits, func(_ layout.VolumeID, w SpaceWait) bool { return time.Since(w.at) > spaceWaitLife })
	return maps.Clone(js.mu.waits)
}
