package scenario

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// TestHostsBootTogether: 16 hosts log in and write to 20 volumes at once, while etcd is slow. Each pair of host and
// volume needs an epoch. The last write waits for a few transactions, not for one per pair.
func TestHostsBootTogether(t *testing.T) {
	const hostCount, volumeCount = 16, 20
	const transactionsMax = 20 // about five for the epochs, with events and other changes between them
	t.Parallel()
	for _, delay := range []time.Duration{100 * time.Millisecond, 2 * time.Second} {
		t.Run(delay.String(), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newRack(t, "small gateways=3 workers=0")
				var volumes, hosts []string
				for i := range volumeCount {
					volumes = append(volumes, fmt.Sprint("ds", i))
					r.CreateVolume(volumes[i], mib)
				}
				for i := range hostCount {
					hosts = append(hosts, fmt.Sprint(hostName, i))
				}
				target := r.script.Must("ashlar target create farm --no-chap --host %s -o json 2>/dev/null | json iqn", strings.Join(hosts, " --host "))
				r.run("target map farm " + strings.Join(volumes, " "))

				r.Etcd.SetWriteDelay(delay)
				defer r.Etcd.SetWriteDelay(0)
				began := time.Now()
				var writes errgroup.Group
				for i, name := range hosts {
					cfg := initiator.Config{Portal: r.Gateways[i%len(r.Gateways)].Address, Target: strings.TrimSpace(target), Name: name}
					session, err := initiator.Dial(t.Context(), cfg)
					must(t, err)
					defer session.Close()
					for lun := range uint16(volumeCount) {
						writes.Go(func() error {
							unit := session.Unit(lun)
							if err := unit.Ready(t.Context()); err != nil {
								return err
							}
							return unit.Write(t.Context(), uint64(i)*8, 512, make([]byte, 4096))
						})
					}
				}
				err := writes.Wait()
				took := time.Since(began)
				t.Logf("the last write ended after %v", took)
				must(t, err)
				if took > transactionsMax*delay {
					t.Errorf("that is more than %d transactions of %v", transactionsMax, delay)
				}
			})
		})
	}
}
