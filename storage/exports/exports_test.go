package exports

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// random changes about a tenth of a set.
func random(r *rand.Rand, old *metav1.Exports, n int) *metav1.Exports {
	now := &metav1.Exports{Revision: old.GetRevision() + 1, ClusterId: []byte("c")}
	keep := func() bool { return r.IntN(10) > 0 }
	pick := func(has bool) (add, changed bool) {
		return has && r.IntN(20) > 0 || !has && r.IntN(2) == 0, !has || r.IntN(20) == 0
	}
	targets := map[string]*metav1.Target{}
	for _, t := range old.GetTargets() {
		targets[t.GetIqn()] = t
	}
	volumes := map[uint64]*metav1.Volume{}
	for _, v := range old.GetVolumes() {
		volumes[v.GetId()] = v
	}
	for i := range uint64(n) {
		iqn := fmt.Sprintf("iqn.2026-11.t:%06d", i)
		if add, changed := pick(targets[iqn] != nil); add {
			t := targets[iqn]
			if changed {
				t = &metav1.Target{Iqn: iqn, Initiators: make([]*metav1.Initiator, r.IntN(5))}
				for k := range t.Initiators {
					t.Initiators[k] = &metav1.Initiator{Name: strings.Repeat("i", r.IntN(200))}
				}
			}
			now.Targets = append(now.Targets, t)
		}
		if add, changed := pick(volumes[i] != nil); add {
			v := volumes[i]
			if changed {
				v = &metav1.Volume{Id: i, Size: r.Uint64()}
			}
			now.Volumes = append(now.Volumes, v)
		}
		if keep() {
			now.Copysets = append(now.Copysets, &metav1.Copyset{Id: i, ConfVersion: uint64(r.IntN(2))})
			now.Reservations = append(now.Reservations, &metav1.VolumeReservations{Volume: i})
			now.HostPaths = append(now.HostPaths, &metav1.HostPaths{Target: iqn, Initiator: "i", Gateways: []uint64{r.Uint64N(2)}})
		}
		if keep() && i < 10 {
			now.Gateways = append(now.Gateways, &metav1.Gateway{Id: i, Up: keep()})
			now.Chunkservers = append(now.Chunkservers, &metav1.ChunkserverAddress{Id: i, Address: "a"})
		}
	}
	return now
}

// TestParts: whatever changes, and however many messages it takes, the receiver has the same set as the sender.
func TestParts(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var old *metav1.Exports
	set := Set{}
	most := 0
	rounds := 6
	if testing.Short() {
		rounds = 3
	}
	for round := range rounds {
		n := 8000
		if round%3 == 2 {
			n = r.IntN(30) // nearly all is gone
		}
		now := random(r, old, n)
		parts := Parts(old, now)
		most = max(most, len(parts))
		for i, p := range parts {
			if size := proto.Size(p); size > PartBytes+1000 {
				t.Errorf("message of %d bytes", size)
			}
			wire, err := proto.Marshal(p)
			if err != nil {
				t.Fatal(err)
			}
			got := &metav1.Exports{}
			if err := proto.Unmarshal(wire, got); err != nil {
				t.Fatal(err)
			}
			whole := set.Add(got)
			if (whole != nil) != (i == len(parts)-1) {
				t.Fatalf("round %d: part %d of %d gives a whole: %v", round, i+1, len(parts), whole != nil)
			}
			if whole != nil && !proto.Equal(whole, now) {
				t.Fatalf("round %d: the receiver has another set", round)
			}
		}
		if again := Parts(now, now); len(again) != 0 {
			t.Errorf("%d messages without a change", len(again))
		}
		shuffled := proto.CloneOf(now) // the order of the volumes does not matter
		r.Shuffle(len(shuffled.Volumes), func(i, j int) { shuffled.Volumes[i], shuffled.Volumes[j] = shuffled.Volumes[j], shuffled.Volumes[i] })
		if !proto.Equal(Apply(old, Changes(old, shuffled)), now) || len(Parts(shuffled, now)) != 0 {
			t.Errorf("round %d: the order of a list matters", round)
		}
		old = now
	}
	if most < 2 {
		t.Error("no change took several messages")
	}
}

// TestWhole: a set that comes as a whole, from a metaserver that knows no differences, is taken as it is.
func TestWhole(t *testing.T) {
	m := &metav1.Exports{Revision: 3, Volumes: []*metav1.Volume{{Id: 1}}}
	if got := (&Set{}).Add(m); got != m {
		t.Errorf("%v", got)
	}
	if first := Parts(nil, &metav1.Exports{Revision: 1}); len(first) != 1 || first[0].GetMore() {
		t.Errorf("an empty set comes in %d messages", len(first))
	}
}

// TestLost: the list of lost chunkservers arrives when only it has changed, and stays when something else has.
func TestLost(t *testing.T) {
	var old *metav1.Exports
	set := Set{}
	for _, now := range []*metav1.Exports{
		{},
		{LostChunkservers: []uint64{1, 2}},
		{LostChunkservers: []uint64{1, 2}, Volumes: []*metav1.Volume{{Id: 1}}},
		{Volumes: []*metav1.Volume{{Id: 1}}},
	} {
		var got *metav1.Exports
		for _, p := range Parts(old, now) {
			got = set.Add(p)
		}
		if !proto.Equal(got, now) || len(Parts(now, now)) != 0 {
			t.Errorf("sent %v, received %v", now, got)
		}
		old = now
	}
}
