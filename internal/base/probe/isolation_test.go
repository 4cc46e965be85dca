package probe

import "testing"

func TestIsolated(t *testing.T) {
	for _, c := range []struct {
		others []Result
		want   bool
	}{
		{[]Result{SmallOnly, SmallOnly}, true},
		{[]Result{Slow, Slow}, false},
		{[]Result{SmallOnly, Silent}, false},
		{[]Result{SmallOnly, Works}, false},
		{[]Result{SmallOnly, Refused}, false},
		{[]Result{Silent, Silent}, false},
		{[]Result{SmallOnly, SmallOnly, Works}, true},
		{[]Result{SmallOnly, SmallOnly, Silent, Works}, true},
		{[]Result{SmallOnly, SmallOnly, Works, Works}, false},
	} {
		if got := isolated(c.others); got != c.want {
			t.Errorf("with %v, isolated is %v", c.others, got)
		}
	}
}
