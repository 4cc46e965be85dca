package probe

import "testing"

func TestIsolated(t *testing.T) {
	for _, c := range []struct {
		others []Result
		want   bool
	}{
		{[]Result{SmallOnly, SmallOnly}, true},
		{[]Result{Slow, Silent}, true},
		{[]Result{SmallOnly, Works}, false},
		{[]Result{Slow, Refused}, false},
		{[]Result{Silent, Silent}, false},
		{[]Result{Slow, Slow, Works}, true},
		{[]Result{Slow, Slow, Works, Works}, false},
	} {
		if got := isolated(c.others); got != c.want {
			t.Errorf("with %v, isolated is %v", c.others, got)
		}
	}
}
