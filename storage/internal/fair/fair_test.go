package fair

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func anything(*Item[int]) bool { return true }

func item(volume, weight, size int, since time.Duration) *Item[int] {
	return &Item[int]{Volume: uint64(volume), Weight: weight, Cost: Cost(size), Large: size >= 64<<10, Since: since}
}

// TestShares: over any interval, volumes that always have requests waiting get the same cost for their weights, up to a
// constant. Volumes come and go, and one that was away gains nothing from that.
func TestShares(t *testing.T) {
	sizes := []int{0, 4096, 32 << 10, 64 << 10, 1 << 20}
	for seed := range uint64(20) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		var q Queue[int]
		var now time.Duration
		weights := []int{100, 100, 300, 1000, 25}
		waiting := make([][]*Item[int], 5)
		push := func(v int) {
			it := item(v, weights[v], sizes[rnd.IntN(1+(v+int(seed))%len(sizes))], now)
			waiting[v] = append(waiting[v], it)
			q.Push(it)
		}
		for range 8 {
			for v := range weights {
				for len(waiting[v]) < 2+v {
					push(v)
				}
			}
			away := rnd.IntN(len(weights))
			for _, it := range waiting[away] {
				if !q.Remove(it) || q.Remove(it) {
					t.Fatal("Remove does not report what it did")
				}
			}
			waiting[away] = nil
			got := make([]float64, len(weights))
			for range 1500 {
				it := q.Pop(anything)
				v := int(it.Volume)
				now += time.Duration(it.Cost)
				got[v] += float64(it.Cost) / float64(it.Weight)
				waiting[v] = slices.DeleteFunc(waiting[v], func(w *Item[int]) bool { return w == it })
				push(v)
			}
			for a := range got {
				for b := range got {
					bound := 2 * float64(Cost(1<<20)+lead) / float64(min(weights[a], weights[b]))
					if a != away && b != away && math.Abs(got[a]-got[b]) > bound {
						t.Fatalf("seed %d: volumes %d and %d got %.0f and %.0f for each unit of weight", seed, a, b, got[a], got[b])
					}
				}
			}
		}
	}
}

// TestSmallPasses: small requests go ahead of large ones that have the same tag or do not fit, but only by lead.
func TestSmallPasses(t *testing.T) {
	for _, volume := range []int{1, 9} { // its own large requests, and those of others
		var q Queue[int]
		for v := range 4 {
			q.Push(item(v, 100, 1<<20, 0))
		}
		passed := int64(0)
		for ; passed < 1000; passed++ {
			q.Push(item(volume, 100, 4096, 1))
			if q.Pop(func(it *Item[int]) bool { return !it.Large }) == nil {
				break
			}
		}
		if want := lead/Cost(4096) + 1; passed != want {
			t.Errorf("%d small requests of volume %d passed, want %d", passed, volume, want)
		}
	}
}

// TestOrder: a volume's requests are served by the time since which they wait, not by when they were pushed.
func TestOrder(t *testing.T) {
	var q Queue[int]
	for _, since := range []time.Duration{3, 1, 4, 0, 2} {
		q.Push(item(1, 100, 1<<20, since))
	}
	if len(q.Items()) != 5 {
		t.Errorf("%d items", len(q.Items()))
	}
	for want := range time.Duration(5) {
		if got := q.Pop(anything).Since; got != want {
			t.Fatalf("%d came in place of %d", got, want)
		}
	}
	if q.Len() != 0 || q.Pop(anything) != nil || len(q.volumes) != 0 {
		t.Errorf("%d requests and %d volumes are left", q.Len(), len(q.volumes))
	}
}

// TestPromote: the lowest weight gets a turn after waitMax, and no sooner.
func TestPromote(t *testing.T) {
	var q Queue[int]
	q.Push(item(1, 1, 1<<20, 0))
	q.Push(item(1, 1, 1<<20, 0))
	var turns []time.Duration
	for now := time.Duration(0); now < 2*waitMax; now += 10 * time.Millisecond {
		q.Push(item(2, 10000, 1<<20, now+1))
		q.Promote(now)
		if q.Pop(anything).Volume == 1 {
			turns = append(turns, now)
		}
	}
	if want := []time.Duration{0, waitMax + 10*time.Millisecond}; !slices.Equal(turns, want) {
		t.Errorf("turns at %v, want %v", turns, want)
	}
}
