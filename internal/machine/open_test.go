package machine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// TestOpenReachesTheDaemons: an adopted cluster without certificates keeps working, and no other machine is open.
func TestOpenReachesTheDaemons(t *testing.T) {
	for _, open := range []bool{false, true} {
		for _, r := range []daemon.Role{daemon.Etcd, daemon.Metaserver, daemon.Chunkserver, daemon.Worker} {
			c := &Config{Address: "192.0.2.1", Open: open, Disks: []Disk{{}}}
			s := &spec{role: r.Name}
			if err := c.generate(s, r.Config(), 7440); err != nil || !strings.Contains(s.text, fmt.Sprintf("\nopen: %v\n", open)) {
				t.Errorf("%s with open %v: %v\n%s", r.Name, open, err, s.text)
			}
		}
	}
}
