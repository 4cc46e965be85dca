package jobs

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

func TestRefusedFormats(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		_, err := w.e.Repositories.Add(t.Context(), &metav1.AddRepositoryRequest{Name: "s", Access: access("s3://bucket/s"), Format: 1}, "")
		w.refused(err, apierr.Invalid, "created in format 2, not 1")
		w.refused(<-w.change(&metav1.UpdateRepositoryRequest{Name: "r", Format: 3}), apierr.Invalid, "the newest is 2")
	})
}

func TestNewRepositoryHasFormat2(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		added := w.add("s", "s3://bucket/s")
		a := w.claim("w")
		if format := a.GetSpec().GetOpen().GetFormat(); format != 2 {
			t.Errorf("the worker is asked for format %d", format)
		}
		w.finish("w", a, &metav1.WorkResult{RepositoryId: "id-s"})
		w.must(<-added)
	})
}
