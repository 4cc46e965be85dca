package takeover

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestForgetAndDoubt(t *testing.T) {
	const fresh = token + 1
	both := listed(3, a, b)
	for _, tt := range []struct {
		name      string
		got, want Record
	}{
		{"forget the list", both.Forget(fresh), Record{Number: 3, Token: fresh}},
		{"forget an order", ordered(3, a).Forget(fresh), Record{Number: 3, Token: fresh}},
		{"doubt one of two", both.Doubt(a, fresh), Record{Current: []layout.PeerID{b}, Number: 3, Token: fresh}},
		{"doubt the survivor", ordered(3, a).Doubt(a, fresh), Record{Number: 3, Token: fresh}},
		{"doubt the other", ordered(3, a).Doubt(b, fresh), Record{Current: []layout.PeerID{a}, Number: 3, Ordered: true, Token: fresh}},
		{"doubt during growth", Record{Growing: version}.Doubt(a, fresh), Record{Token: fresh, Growing: version}},
	} {
		if !tt.got.Equal(tt.want) {
			t.Errorf("%s: %+v, want %+v", tt.name, tt.got, tt.want)
		}
		if after := Advance(state(stored(tt.got))); len(after.Current) == 2 {
			t.Errorf("%s: an earlier confirmation lists both", tt.name)
		}
	}
	if !both.Equal(listed(3, a, b)) {
		t.Errorf("the original has become %+v", both)
	}
}

func TestBelieves(t *testing.T) {
	for _, tt := range []struct {
		record   Record
		takeover uint64
		want     bool
	}{
		{listed(3, a, b), 0, true},
		{ordered(3, a), 2, false},
		{ordered(3, a), 3, true},
	} {
		if got := tt.record.Believes(&Report{Takeover: tt.takeover}); got != tt.want {
			t.Errorf("%+v, a report of takeover %d: %v", tt.record, tt.takeover, got)
		}
	}
}
