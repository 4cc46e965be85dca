package catalog

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// groupHistory changes the group of a rig at random, and remembers each state.
type groupHistory struct {
	*rig
	rng *rand.Rand
	// lists has the entries after each step.
	lists [][]string
	// sent has the descriptions that the Describer would have sent for each volume, and steps says when.
	sent  map[layout.VolumeID][]*Description
	steps map[*Description]int
	log   []string
}

// entries returns the entries that are not suspended. Each version of an entry has another readable name.
func (h *groupHistory) entries() (out []string) {
	for _, g := range h.group().ActiveGrants() {
		out = append(out, strings.TrimPrefix(g.Name, hostIQN)+"="+g.HostName)
	}
	return out
}

func (h *groupHistory) note() {
	for _, d := range h.groupDescriptions() {
		sent := h.sent[d.Volume.ID]
		if len(sent) == 0 || digestOf(sent[len(sent)-1:]) != digestOf([]*Description{d}) {
			h.sent[d.Volume.ID] = append(sent, d)
			h.steps[d] = len(h.lists)
		}
	}
	h.lists = append(h.lists, h.entries())
}

func (h *groupHistory) step() {
	ctx := h.t.Context()
	host, lun := fmt.Sprint(hostIQN, h.rng.IntN(4)), h.rng.IntN(5)
	mapped := h.group().indexOf(layout.VolumeID(2+lun)) >= 0
	var err error
	switch k := h.rng.IntN(10); {
	case k == 0:
		h.log = append(h.log, "upgrade")
		_, err = h.etcd.Put(ctx, "/"+h.t.Name()+"/format", fmt.Sprint(level.Newest))
		h.term()
	case k < 3 && mapped:
		h.log = append(h.log, fmt.Sprint("unmap ", lun))
		_, _, err = h.Targets.UnmapLUN(ctx, groupIQN, uint32(lun))
	case k < 6 && !mapped:
		h.log = append(h.log, fmt.Sprint("map ", lun))
		_, err = h.Targets.MapLUN(ctx, groupIQN, uint32(lun), "bcdef"[lun:][:1], MapOptions{Reuse: true})
	case k < 8 && h.group().Names(host):
		h.log = append(h.log, "deny "+host)
		_, _, err = h.Targets.Deny(ctx, groupIQN, host)
	default:
		h.log = append(h.log, "allow "+host)
		_, err = h.Targets.Allow(ctx, groupIQN, Grant{Name: host, HostName: fmt.Sprint("v", len(h.lists)), Replace: true}, Consent{})
	}
	h.must(err)
	h.note()
}

// backUp returns a function that stops the term, and gives etcd its present content again.
func (r *rig) backUp() (restore func()) {
	ctx, prefix := r.t.Context(), "/"+r.t.Name()+"/"
	backup, err := r.etcd.Get(ctx, prefix, clientv3.WithPrefix())
	r.must(err)
	return func() {
		r.stop()
		_, err := r.etcd.Delete(ctx, prefix, clientv3.WithPrefix())
		r.must(err)
		for _, kv := range backup.Kvs {
			_, err := r.etcd.Put(ctx, string(kv.Key), string(kv.Value))
			r.must(err)
		}
	}
}

// TestRandomGroupHistories: no entry is active that a found description knows to be removed or changed, and the newest
// descriptions give the last list. That holds across an upgrade, and while the oldest volumes come and go.
func TestRandomGroupHistories(t *testing.T) {
	t.Parallel()
	seeds := uint64(200)
	if testing.Short() {
		seeds = 10
	}
	for seed := range seeds {
		simnet.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			h := &groupHistory{
				rig: newGroupRig(t, []level.Level{level.Oldest, level.Newest}[rng.IntN(2)]), rng: rng,
				sent: map[layout.VolumeID][]*Description{}, steps: map[*Description]int{},
			}
			h.note()
			for range rng.IntN(5) {
				h.step()
			}
			restore, known := h.backUp(), len(h.lists)-1
			h.log = append(h.log, "backup")
			for range rng.IntN(8) {
				h.step()
			}
			last := h.group()

			var found []*Description
			complete := rng.IntN(3) == 0
			for id := layout.VolumeID(2); id <= 6; id++ {
				sent := h.sent[id]
				if complete {
					found = append(found, sent[len(sent)-1])
				} else if rng.IntN(3) > 0 {
					found = append(found, sent[rng.IntN(len(sent))])
				}
			}
			rng.Shuffle(len(found), func(i, k int) { found[i], found[k] = found[k], found[i] })
			early := rng.IntN(len(found) + 1)

			restore()
			h.frozen = true
			if early == 0 {
				h.restored(heldData{silent: errors.New("it is down")})
			} else {
				h.restored(h.reported(0, found[:early]...))
			}
			for _, d := range slices.Concat(found[early:], found) { // the reconciliation adopts each again
				h.must(h.adopt(t.Context(), d))
				h.log = append(h.log, fmt.Sprintf("found %d of step %d", d.Volume.ID, h.steps[d]))
				if d.lunIn(groupIQN) != nil {
					known = max(known, h.steps[d])
				}
			}

			got, want := h.entries(), h.lists[known]
			if slices.ContainsFunc(got, func(e string) bool { return !slices.Contains(want, e) }) ||
				complete && len(last.LUNs) > 0 && (!slices.Equal(got, h.lists[len(h.lists)-1]) || len(h.group().SuspendedGrants()) > 0) {
				t.Errorf("seed %d: the entries are %v, and were %v in step %d of %q; %d found early", seed, got, want, known, h.log, early)
			}
		})
	}
}
