package clusterview

import (
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestCopysetsAreJudgedOnce: after the first volume, a View looks at no copyset again, so the others get the right answers
// without them.
func TestCopysetsAreJudgedOnce(t *testing.T) {
	const afterRestore = 1 << 40
	cluster := spaceView(nil)
	for _, id := range []layout.CopysetID{1, 2, 3, 4, 5, 6, afterRestore, afterRestore + 1} {
		c := topology.Copyset{CopysetState: &placement.CopysetState{Record: &placement.Copyset{ID: id}}, Age: time.Hour, Voters: 3}
		if id != 3 {
			c.Quorum = true
			c.Live = 3
		}
		if id != 5 {
			c.Usage = map[layout.VolumeID]uint64{}
		}
		cluster.Copysets = append(cluster.Copysets, c)
	}
	p := New(cluster, &catalog.View{}, 0)
	if got, want := p.running(), (copysetSet{{1, 2}, {4, 6}, {afterRestore, afterRestore + 1}}); !slices.Equal(got, want) {
		t.Errorf("running: %v, want %v", got, want)
	}

	type ids = []layout.CopysetID
	for _, c := range []struct {
		first, second ids
		stalled       string
		unknown       bool
	}{
		{ids{4, 3}, ids{3, 1}, "copyset 3 has no quorum ()", false},
		{ids{6, 1, afterRestore + 1}, ids{2, 4, afterRestore}, "", false},
		{ids{4}, ids{5}, "", true},
		{ids{6, 7}, ids{3}, "copyset 3 has no quorum (); copyset 7 is not in the metadata", true},
		{ids{afterRestore + 2}, nil, "copyset 1099511627778 is not in the metadata", true},
	} {
		v := &catalog.VolumeRecord{Ranges: []layout.Range{{Copysets: c.first}, {Copysets: c.second}}}
		if stalled, unknown := p.Stalled(v), p.AllocatedUnknown(v); stalled != c.stalled || unknown != c.unknown {
			t.Errorf("%v: stalled %q, usage unknown %v", v.Ranges, stalled, unknown)
		}
		cluster.Copysets = nil
		clear(p.copysets)
	}
}
