package jobs

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

func TestFormatNeedsAllWorkers(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t) // its worker names no format, like one of release 0.3.0
		upgrade := &metav1.UpdateRepositoryRequest{Name: "r", Format: 2}
		w.refused(<-w.change(upgrade), apierr.Precondition, "cannot use repository format 2: w.")
		_, err := w.e.Repositories.Add(t.Context(), &metav1.AddRepositoryRequest{Name: "s", Access: access("s3://bucket/s"), Format: 2}, "")
		w.refused(err, apierr.Precondition, "cannot use repository format 2: w.")
		w.refused(<-w.change(&metav1.UpdateRepositoryRequest{Name: "r", Format: 3}), apierr.Invalid, "the newest is 2")
		if format := w.e.Repositories.Messages()[0].GetFormat(); format != 1 {
			t.Errorf("the format is %d", format)
		}
	})
}

func TestNewRepositoryHasFormatOfOldestWorker(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t) // its worker names no format, like one of release 0.3.0
		added := w.add("s", "s3://bucket/s")
		a := w.claim("w")
		if format := a.GetSpec().GetOpen().GetFormat(); format != 1 {
			t.Errorf("the worker is asked for format %d, which lets a newer one choose its default", format)
		}
		w.finish("w", a, &metav1.WorkResult{RepositoryId: "id-s"})
		w.must(<-added)
	})
}
