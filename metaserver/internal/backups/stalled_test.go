package backups

import (
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/level"
)

func TestStalledWorkerIsReported(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		health := func(waiting time.Duration) Health {
			must(r.e.Workers.Report(&metav1.ReportWorkerRequest{
				Worker:    &metav1.WorkerIdentity{Name: "hung", Run: 1, Level: uint32(level.Newest)},
				WaitingMs: map[string]uint64{access().GetUrl(): uint64(waiting.Milliseconds())},
			}, "m2"))(t)
			return r.Health()
		}
		if h := health(time.Minute); h.count() > 0 {
			t.Fatal("at first:", h)
		}
		time.Sleep(stalledAfter)
		if h := health(time.Minute + stalledAfter); h.count() != 1 || len(h.Stalled) != 1 || !slices.Equal(h.Stalled[0].Machines, []string{"m2"}) {
			t.Fatal("while the call hangs:", h)
		}
		if h := health(0); h.count() > 0 {
			t.Error("after it has returned:", h)
		}
	})
}
