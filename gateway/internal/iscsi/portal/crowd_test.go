package portal

import (
	"fmt"
	"sync"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestCrowd has as many sessions as a gateway is made for, which all come at the same time. Each of them is served, also with commands that
// need more memory than its place has.
func TestCrowd(t *testing.T) {
	sessions := 2000
	if testenv.Race || testing.Short() {
		sessions = 400 // the race detector has room for 8,128 goroutines, and takes its time
	}
	cfg := Default()
	cfg.Addresses = []string{"127.0.0.1:0"}
	cfg.PingInterval = 0
	cfg.ConnsPerAddressMax = cfg.ConnsMax
	cfg.LoginsMax = cfg.ConnsMax
	cfg.LoginsPerAddressMax = cfg.ConnsMax
	m := &backends{disks: map[uint64]*disk{testVolume: newDisk(testSize)}}
	p, _ := serverOf(t, cfg, m, func(addr string) target.Config { return exported(addr, testSize, 512) })
	all := make([]*initiator, sessions)
	var wg sync.WaitGroup
	for n := range all {
		i := dial(t, p)
		all[n] = i
		wg.Go(func() {
			if err := i.login(fmt.Sprint(testInitiator, n/64), byte(n%64), "FirstBurstLength=262144"); err != nil {
				t.Error(err)
				return
			}
			i.ready()
		})
	}
	wg.Wait()
	if t.Failed() {
		return
	}
	if why := p.Refusing(); why != "" {
		t.Errorf("refuses hosts for %q", why)
	}
	small := 0
	for _, s := range p.Sessions() {
		if s.Login.Params.FirstBurstLength == session.BurstLowMemory {
			small++
		}
	}
	if small == 0 || small == sessions {
		t.Errorf("%d sessions have a small first burst", small)
	}
	for _, i := range all {
		wg.Go(func() {
			const size = 4 * session.BurstLowMemory
			i.rw(0x28, 0, size, nil)
			for n := 0; n < size; {
				n += len(i.must(pdu.OpDataIn).data)
			}
		})
	}
	wg.Wait()
	if s := p.Stats(); s.MemoryUsed > s.MemoryMax {
		t.Errorf("%d bytes are in use, %d are allowed", s.MemoryUsed, s.MemoryMax)
	}
}
