package gateway

import (
	"slices"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
)

func unannounced(t *testing.T) *Gateway {
	t.Helper()
	cfg := Default()
	cfg.Name = "hv1"
	cfg.Announce = new(false)
	g, err := New(cfg, Options{})
	must(t, err)
	g.registration = &metav1.RegisterGatewayReply{Id: 7, Tpgt: 8, RelativePort: 9}
	g.id.Store(7)
	return g
}

func TestAnnounceConfig(t *testing.T) {
	if def := Default(); !def.Announced() || !(&Config{}).Announced() {
		t.Error("a configuration without the key is not announced")
	}
	for key, change := range map[string]func(*Config){
		"advertise":   func(c *Config) { c.Advertise = []string{"192.0.2.1:3260"} },
		"isns.server": func(c *Config) { c.ISNS.Server = "192.0.2.1:3205" },
	} {
		cfg := unannounced(t).cfg
		change(&cfg)
		if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), key) || !strings.Contains(err.Error(), "announce: false") {
			t.Errorf("announce: false with %s: %v", key, err)
		}
	}
}

// TestUnannouncedPaths: the gateway reports only itself, whatever the exports say of it and of the others, and follows redirects.
func TestUnannouncedPaths(t *testing.T) {
	other := &metav1.Gateway{Id: 1, Name: "g1", Portals: []string{"192.0.2.1:3260"}, Tpgt: 1, RelativePort: 1, Up: true}
	restored := &metav1.Gateway{Id: 7, Name: "hv1", Portals: []string{"192.0.2.7:3260"}, Tpgt: 8, RelativePort: 9}
	for _, gateways := range [][]*metav1.Gateway{nil, {other}, {other, restored}} {
		e, err := unannounced(t).convert(&metav1.Exports{Gateways: gateways, Targets: []*metav1.Target{
			{Iqn: "iqn.2026-11.com.example:a", Redirects: []*metav1.Redirect{{Gateway: "g1", Address: "192.0.2.2:3260"}}},
			{Iqn: "iqn.2026-11.com.example:b", Redirects: []*metav1.Redirect{{Gateway: "hv1", Address: "192.0.2.1:3260"}}},
		}})
		must(t, err)
		if want := []target.Portal{{Address: "127.0.0.1:3260", Group: 8}}; !slices.Equal(e.targets.Portals, want) {
			t.Errorf("portals %v, want %v", e.targets.Portals, want)
		}
		if want := []target.Gateway{{ID: 7, Port: target.Port{Group: 8, RelativeID: 9}, Up: true}}; !slices.Equal(e.targets.Gateways, want) {
			t.Errorf("paths %v, want %v", e.targets.Gateways, want)
		}
		if a, b := e.targets.Targets[0].Redirect, e.targets.Targets[1].Redirect; a != nil || b == nil {
			t.Errorf("redirects %v and %v, want only the second", a, b)
		}
	}
}
