package topology

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
)

func TestLacks(t *testing.T) {
	n := Resolver{Lookup: func(_ context.Context, _, host string) ([]netip.Addr, error) {
		if a, ok := map[string]string{"one": "::ffff:192.0.2.1", "two": "192.0.2.2"}[host]; ok {
			return []netip.Addr{netip.MustParseAddr(a)}, nil
		}
		return nil, errors.New("no such host")
	}}
	for _, c := range []struct {
		list, address string
		lacks         bool
	}{
		{"192.0.2.1:7400", "192.0.2.1:7400", false},
		{"192.0.2.1:7400", "192.0.2.2:7400", true},
		{"192.0.2.1:7400", "192.0.2.1:7401", true},
		{"two:7400 one:7400", "192.0.2.1:7400", false},
		{"192.0.2.2:7400", "two:7400", false},
		{"one:7400", "two:7400", true},
		{"elsewhere:7400", "two:7400", false},
		{"127.0.0.1:7400", "two:7400", false},
		{"127.0.0.1:7400", "127.0.0.2:7400", true},
	} {
		if got := n.Lacks(strings.Fields(c.list), c.address); got != c.lacks {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
