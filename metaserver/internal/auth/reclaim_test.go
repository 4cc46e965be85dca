package auth

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestReclaim: the machine takes its former place. The authority stays if the seal key fits, and is otherwise the only
// thing that is replaced.
func TestReclaim(t *testing.T) {
	t.Parallel()
	for key, sameAuthority := range map[byte]bool{1: true, 2: false} {
		simnet.Test(t, func(t *testing.T) {
			b := newBench(t)
			old := b.Find("a").ID
			other := b.Find("b").ID
			b.must(b.Bind(t.Context(), 1, old))
			b.must(b.Bind(t.Context(), 2, other))
			pin := b.State().Pin()
			o := b.o
			o.Sealer = b.sealer(key)
			b.term(o)
			if _, err := b.ClusterKey(); (err == nil) != sameAuthority {
				t.Errorf("key %d: exporting it: %v", key, err)
			}
			for range 2 { // the first certificate was not saved
				_, err := b.Reclaim(t.Context(), b.request("a"))
				b.must(err)
				b.term(o)
			}
			s := b.State()
			if len(s.Authorities) != 1 || (s.Pin() == pin) != sameAuthority || !b.HasClusterKey() {
				t.Errorf("key %d: the authorities are %v", key, s.Authorities)
			}
			if len(b.Machines()) != 3 || !s.HasRemoved(old) || s.Chunkservers[1] != b.Find("a").ID || s.Chunkservers[2] != other {
				t.Errorf("key %d: removed %v, chunkservers %v", key, s.Removed, s.Chunkservers)
			}
		})
	}
}
