package etcdmembers

import "testing"

// TestAwaitsSuccessor: the removal of the only voter waits for a machine that has just joined, and for nothing else.
func TestAwaitsSuccessor(t *testing.T) {
	for name, c := range map[string]struct {
		learner Member
		want    bool
	}{
		"catching up": {Member{Responds: true}, true},
		"caught up":   {Member{Responds: true, Healthy: true}, false},
		"down":        {Member{}, false},
		"leaving":     {Member{Responds: true, Gone: true}, false},
	} {
		c.learner.Machine = "b"
		c.learner.Learner = true
		v := View{Members: []Member{{Machine: "a", Healthy: true, Responds: true}, c.learner}}
		if got := v.awaitsSuccessor("a"); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
