package portal

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// longDelay makes the first delay outlast a test.
func longDelay(c *Config) { c.Backoff.Base = time.Minute }

// failUntilDelayed tries an old secret until the portal refuses to check it.
func failUntilDelayed(t *testing.T, p *Portal, name, to string) {
	t.Helper()
	for range 20 {
		if chapLogin(t, p, name, to, "the-old-secret") == login.StatusServiceUnavailable {
			return
		}
	}
	t.Fatalf("%s is not delayed at %q", name, to)
}

// TestOldSecretDelaysNoOtherLogin: a host keeps trying the old secrets of several targets. Its valid ones pass.
func TestOldSecretDelaysNoOtherLogin(t *testing.T) {
	const volumeName = iscsiname.VolumePrefix + "60.0"
	var stale []string
	var volume, wildcard string
	p := guarded(t, longDelay, func(c *target.Config) {
		for range 5 {
			stale = append(stale, addTarget(c, chapEntry(testInitiator, guardSecret)))
		}
		volume = addTarget(c, chapEntry(volumeName, guardSecret))
		wildcard = addTarget(c, chapEntry(target.AnyInitiator, guardSecret))
	})
	for _, to := range append(stale, wildcard) {
		failUntilDelayed(t, p, testInitiator, to)
	}
	failUntilDelayed(t, p, volumeName, volume)
	failUntilDelayed(t, p, volumeName, "")
	for _, c := range []struct{ name, to string }{{testInitiator, testTarget}, {testInitiator, ""}, {testInitiator + ".other", wildcard}} {
		if s := chapLogin(t, p, c.name, c.to, guardSecret); s != login.StatusSuccess {
			t.Errorf("%s at %q: %v", c.name, c.to, s)
		}
	}
}

// TestNewBindingIsNotDelayed: failures with the secret of an earlier binding do not count against the next one.
func TestNewBindingIsNotDelayed(t *testing.T) {
	const name = iscsiname.VolumePrefix + "60.0"
	var exports target.Config
	var volume string
	p := guarded(t, longDelay, func(c *target.Config) {
		volume = addTarget(c, chapEntry(name, guardSecret))
		exports = *c
	})
	failUntilDelayed(t, p, name, volume)
	failUntilDelayed(t, p, name, "")
	entry := chapEntry(name, guardSecret)
	entry.Binding = 2
	exports.Targets = []target.Target{{Name: volume, Access: []target.Access{entry}}}
	if err := p.registry.Apply(exports); err != nil {
		t.Fatal(err)
	}
	for _, to := range []string{"", volume} {
		if s := chapLogin(t, p, name, to, guardSecret); s != login.StatusSuccess {
			t.Errorf("at %q: %v", to, s)
		}
	}
}
