package reservation

import "testing"

func TestRepeats(t *testing.T) {
	s := steps(t, &State{}, reg(nexusA, 1), reg(nexusB, 2), hold(nexusA, 1, WriteExclusiveRegistrants))
	for name, c := range map[string]struct {
		request Request
		status  Status
		repeats bool
	}{
		"RESERVE by the holder":  {hold(nexusA, 1, WriteExclusiveRegistrants), Good, true},
		"RESERVE by another":     {hold(nexusB, 2, WriteExclusiveRegistrants), Conflict, true},
		"the same key":           {Request{Nexus: nexusA, Action: RegisterAndIgnore, ServiceKey: 1}, Good, true},
		"RELEASE by another":     {Request{Nexus: nexusB, Action: Release, Key: 2}, Good, true},
		"another key":            {Request{Nexus: nexusA, Action: RegisterAndIgnore, ServiceKey: 3}, Good, false},
		"another APTPL":          {Request{Nexus: nexusA, Action: RegisterAndIgnore, ServiceKey: 1, APTPL: true}, Good, false},
		"all ports":              {Request{Nexus: nexusA, Action: RegisterAndIgnore, ServiceKey: 1, AllPorts: true}, Good, false},
		"an unknown nexus":       {Request{Nexus: nexusA2, Action: RegisterAndIgnore}, Good, false},
		"RELEASE by the holder":  {Request{Nexus: nexusA, Action: Release, Key: 1, Type: WriteExclusiveRegistrants}, Good, false},
		"PREEMPT of another key": {Request{Nexus: nexusA, Action: Preempt, Key: 1, ServiceKey: 9}, Good, false},
	} {
		if status, repeats := s.Repeats(&c.request); status != c.status || repeats != c.repeats {
			t.Errorf("%s: status %d, repeats %v", name, status, repeats)
		}
	}
}
