package catalog

import (
	"errors"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
)

// TestLimitStaysWithTheVolume: a clone does not inherit it, and neither a rollback nor the recovery after a restore changes it.
func TestLimitStaysWithTheVolume(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		want := qos.Limit{IOPS: 500, Weight: 7}
		_, err := r.Volumes.ChangeLimit(ctx, "a", func(qos.Limit) (qos.Limit, error) { return want, nil })
		r.must(errors.Join(err, r.take("a", "limited"), r.clone(ctx, "a", "b"), r.rollback(ctx, "one")))
		r.restore = true
		r.term()
		if a, b := r.volume("a"), r.volume("b"); a.Limit != want || a.Clone.Rollbacks != 1 || b.Limit != (qos.Limit{}) {
			t.Errorf("the volume has %+v, and its clone %+v", a.Limit, b.Limit)
		}
	})
}
