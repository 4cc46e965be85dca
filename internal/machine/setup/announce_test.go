package setup

import (
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/machine"
)

func TestSetAnnounce(t *testing.T) {
	first := machine.Default()
	first.Name = "hv1"
	first.Zone = "hv1"
	first.Address = "10.0.0.1"
	first.Roles = []string{"gateway"}
	first.Overrides = map[string]map[string]any{"gateway": {"log-level": "debug"}}
	cfg := first
	for n, step := range []struct {
		announce  *bool
		portals   []string
		announced bool
		want      string
	}{
		{new(false), nil, false, "127.0.0.1:3260"},
		{new(false), []string{"127.0.0.1:3261"}, false, "127.0.0.1:3261"},
		{new(false), nil, false, "127.0.0.1:3261"},
		{nil, nil, false, "127.0.0.1:3261"},
		{new(true), nil, true, "10.0.0.1:3260"}, // never the loopback address
	} {
		cfg = new(*cfg)
		setAnnounce(cfg, step.announce)
		if err := setAddresses(cfg, cfg.Address, step.portals); err != nil {
			t.Fatal(err)
		}
		if err := cfg.Validate(); err != nil || announced(cfg) != step.announced || !slices.Equal(portals(cfg), []string{step.want}) {
			t.Errorf("step %d: %+v, %v", n, cfg, err)
		}
		if cfg.Overrides["gateway"]["log-level"] != "debug" || !announced(first) {
			t.Errorf("step %d has lost a key, or changed the previous configuration", n)
		}
	}
}
