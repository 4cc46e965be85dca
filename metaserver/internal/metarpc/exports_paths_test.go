package metarpc

import (
	"fmt"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
)

func TestHostPaths(t *testing.T) {
	type ids = []uint64
	host := func(gateways ids) inventory.Candidates {
		return inventory.Candidates{Gateways: gateways}
	}
	// Gateways 1 to 4 are up, and 4 is in maintenance. 5 is down, and 6 is unannounced.
	for _, c := range []struct {
		name           string
		hosts          []inventory.Candidates
		paths, avoided string
	}{
		{"at all gateways", []inventory.Candidates{host(ids{1, 2, 3, 4})}, "[[1 2 3 4]]", "[4]"},
		{"at some", []inventory.Candidates{host(ids{1, 2}), host(ids{4, 5})}, "[[1 2] [4]]", "[4]"},
		{"at none that is offered", []inventory.Candidates{host(ids{5}), host(ids{6})}, "[]", "[4]"},
	} {
		x := &metav1.Exports{}
		for id := uint64(1); id <= 5; id++ {
			x.Gateways = append(x.Gateways, &metav1.Gateway{Id: id, Up: id != 5, Avoided: id == 4})
		}
		addHostPaths(x, c.hosts)
		var paths []ids
		for _, p := range x.GetHostPaths() {
			paths = append(paths, p.GetGateways())
		}
		var avoided ids
		for _, g := range x.GetGateways() {
			if g.GetAvoided() {
				avoided = append(avoided, g.GetId())
			}
		}
		if fmt.Sprint(paths) != c.paths || fmt.Sprint(avoided) != c.avoided {
			t.Errorf("%s: the paths are %v and %v are avoided, want %s and %s", c.name, paths, avoided, c.paths, c.avoided)
		}
	}
}
