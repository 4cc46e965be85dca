package chunkserver

import (
	"strings"
	"testing"
)

// TestAdvertised: others are sent to the advertised address, so it names one machine.
func TestAdvertised(t *testing.T) {
	for _, c := range []struct {
		listen, advertise string
		want              string // of the error
	}{
		{"10.0.0.1:7500", "", ""},
		{":7500", "10.0.0.1:7500", ""},
		{":7500", "", "advertise: required because"},
		{"0.0.0.0:7500", "", "advertise: required because"},
		{"[::]:7500", "", "advertise: required because"},
		{"10.0.0.1:7500", "0.0.0.0:7500", "is a wildcard: set the HOST:PORT at which"},
		{"10.0.0.1:7500", "[::]:7500", "is a wildcard: set the HOST:PORT at which"},
		{"10.0.0.1:7500", ":7500", "has no host"},
	} {
		cfg := Default()
		cfg.Listen, cfg.Advertise = c.listen, c.advertise
		err := cfg.Validate()
		if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("listen %s, advertise %s: %v", c.listen, c.advertise, err)
		}
	}
}
