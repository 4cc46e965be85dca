package daemon

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// TestOpenIsExplicit: a daemon on the network without a certificate serves only its machine and says so, unless it has open.
func TestOpenIsExplicit(t *testing.T) {
	joined := trusttest.Closed(t).Dir(t, time.Now(), trust.Metaserver)
	for name, c := range map[string]struct {
		listen, identityDir string
		open, noted         bool
	}{
		"no certificate": {"192.0.2.1:2379", t.TempDir(), false, true},
		"no directory":   {":2379", "", false, true},
		"open":           {"192.0.2.1:2379", "", true, false},
		"loopback":       {"127.0.0.1:2379", "", false, false},
		"joined":         {"192.0.2.1:2379", joined, false, false},
	} {
		cfg := &EtcdConfig{Common: Common{IdentityDir: c.identityDir}, Access: Access{Open: c.open}, Listen: c.listen}
		if note := localOnlyNote(cfg); strings.Contains(note, "open: true") != c.noted || localUntilJoined(cfg) == c.open {
			t.Errorf("%s: %q", name, note)
		}
	}
	for _, r := range Roles {
		if localUntilJoined(r.Config()) == (r.Name == Gateway.Name) {
			t.Errorf("the default of %s", r.Name)
		}
	}
}
