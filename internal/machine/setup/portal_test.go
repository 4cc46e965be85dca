package setup

import (
	"net/netip"
	"strings"
	"testing"
)

func TestMatchPortals(t *testing.T) {
	daemons := []string{"10.9.0.1:7400", "10.5.0.1:7500"}
	for _, c := range []struct{ name, existing, own, chosen, unmatched string }{
		{"an older cluster names no portals", "", "10.8.0.2/24", "", ""},
		{"one network", "10.9.0.1:3260", "10.8.0.2/24", "10.9.0.2:3260", ""},
		{"a network for hosts", "10.8.0.1:3260 10.8.0.3:3260", "10.8.0.2/24 10.7.0.2/24", "10.8.0.2:3260", ""},
		{"two networks for hosts", "10.8.0.1:3260 10.7.0.1:3261", "10.8.0.2/24 10.7.0.2/24", "10.7.0.2:3260 10.8.0.2:3260", ""},
		{"one of them is missing", "10.8.0.1:3260 10.7.0.1:3260", "10.8.0.2/24", "10.8.0.2:3260", "10.7.0.1:3260"},
		{"no address there", "10.8.0.1:3260", "10.8.1.2/24", "", "10.8.0.1:3260"},
		{"a routed cluster network", "10.5.0.1:3260", "10.8.0.2/24", "10.9.0.2:3260", ""},
		{"the cluster address is preferred", "10.9.0.1:3260", "10.9.0.50/24", "10.9.0.2:3260", ""},
		{"IPv6", "[fd00:8::1]:3260", "fd00:7::2/64 fd00:8::2/64", "[fd00:8::2]:3260", ""},
		{"names and loopback", "san.example.com:3260 127.0.0.1:3260", "10.8.0.2/24", "", ""},
	} {
		var own []netip.Prefix
		for text := range strings.FieldsSeq(c.own + " 10.9.0.2/24") {
			own = append(own, netip.MustParsePrefix(text))
		}
		chosen, unmatched := matchPortals(strings.Fields(c.existing), daemons, "10.9.0.2", own)
		if strings.Join(chosen, " ") != c.chosen || strings.Join(unmatched, " ") != c.unmatched {
			t.Errorf("%s: chosen %q, unmatched %q", c.name, chosen, unmatched)
		}
	}
}
