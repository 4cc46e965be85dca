package metarpc

import (
	"context"
	"errors"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/internal/network/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/salvage"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestSalvagePlanNamesNewerFailedReplica: the salvage removes a replica that reports an error, although fixing it would
// keep the writes that the survivor lacks.
func TestSalvagePlanNamesNewerFailedReplica(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newSite(t, 3, 3)
		w.each(2, func(r *siteReplica) { r.failure = "no space" })
		w.stop(1)
		w.pass(70)
		if got := w.plan(1).GetWarnings(); len(got) != 1 {
			t.Errorf("with equal logs: %q", got)
		}
		w.each(2, func(r *siteReplica) { r.index++ })
		w.pass(1)
		w.says(w.plan(1).GetWarnings(), "3 copysets have a replica that does not work, but has more recent data", "on chunkserver 2: no space")
	})
}

// leaderless is a copyset whose requests are retried until their context is done. It closes itself on the first one.
type leaderless chan struct{}

func (leaderless) RaiseAccess(context.Context, layout.CopysetID, layout.VolumeID, layout.AccessGeneration) (layout.AccessGeneration, error) {
	return 0, errNoResponse
}

func (l leaderless) DeleteVolume(ctx context.Context, _ layout.CopysetID, _ layout.VolumeID) error {
	close(l)
	<-ctx.Done()
	return ctx.Err()
}

// TestSalvageStopsWaitingDeletion: a deletion that is waiting for a leader must not reach the survivor before the repair.
func TestSalvageStopsWaitingDeletion(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newSite(t, 3, 3)
		w.stop(1, 2)
		id, sent, done := layout.CopysetID(w.volume("db").GetRanges()[0].GetCopysets()[0]), make(leaderless), make(chan error, 1)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		r := salvage.Raiser{Raiser: sent, Salvages: w.term().Topology.Salvages}
		go func() { done <- r.DeleteVolume(ctx, id, 99) }()
		<-sent
		w.apply(1, 2)
		if err := <-done; err == nil || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the deletion ended with %v", err)
		}
	})
}

// TestRetiredCopysetTakenBack: an earlier release ignores the tombstone, and stores the copyset again if its replicas
// return. Volumes may then be placed there, so it is no longer retired.
func TestRetiredCopysetTakenBack(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newSite(t, 3, 3)
		id := layout.CopysetID(w.volume("db").GetRanges()[0].GetCopysets()[0])
		_, err := w.term().Catalog.Trash.Delete(w.ctx, catalog.DeleteRequest{Name: "db", Now: true})
		w.must(err)
		records, err := w.etcd.Get(w.ctx, w.prefix()+"/copyset", clientv3.WithPrefix())
		w.must(err)
		w.must(w.term().Topology.Salvages.Retire(w.ctx, []layout.CopysetID{id}))
		if w.elect(false); !w.term().Topology.Salvages.Retired(id) {
			t.Fatal("the copyset is not retired")
		}
		for _, kv := range records.Kvs {
			_, err := w.etcd.Put(w.ctx, string(kv.Key), string(kv.Value))
			w.must(err)
		}
		if w.elect(false); w.term().Topology.Salvages.Retired(id) {
			t.Error("deletions of volumes skip a copyset that is in use")
		}
	})
}
