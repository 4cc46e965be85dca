package placement

import "slices"

// ranking keeps items in order within their zones, and the zones in the order of their first items. The best item
// outside a few zones is then found without a scan of all items. The order must be total, and an item must be removed
// before its rank changes.
type ranking[T any] struct {
	compare func(a, b T) int
	zoneOf  func(T) string
	zones   []*rankedZone[T] // none is empty
	byName  map[string]*rankedZone[T]
}

type rankedZone[T any] struct {
	name  string
	items []T
}

func newRanking[T any](zoneOf func(T) string, compare func(a, b T) int) *ranking[T] {
	return &ranking[T]{compare: compare, zoneOf: zoneOf, byName: map[string]*rankedZone[T]{}}
}

func (r *ranking[T]) add(x T) {
	r.edit(x, func(items []T, i int, _ bool) []T { return slices.Insert(items, i, x) })
}

// remove does nothing if x is not in the ranking.
func (r *ranking[T]) remove(x T) {
	r.edit(x, func(items []T, i int, found bool) []T {
		if !found {
			return items
		}
		return slices.Delete(items, i, i+1)
	})
}

// edit lets f change the items of x's zone at the position of x.
func (r *ranking[T]) edit(x T, f func(items []T, i int, found bool) []T) {
	name := r.zoneOf(x)
	z := r.byName[name]
	if z == nil {
		z = &rankedZone[T]{name: name}
		r.byName[name] = z
	}
	position := func() int {
		i, _ := slices.BinarySearchFunc(r.zones, z, func(a, b *rankedZone[T]) int { return r.compare(a.items[0], b.items[0]) })
		return i
	}
	if len(z.items) > 0 {
		i := position()
		r.zones = slices.Delete(r.zones, i, i+1)
	}
	i, found := slices.BinarySearchFunc(z.items, x, r.compare)
	z.items = f(z.items, i, found)
	if len(z.items) > 0 {
		r.zones = slices.Insert(r.zones, position(), z)
	}
}
