package etcdmember

import (
	"context"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// electionPause is how long an isolated leader stays stopped, so that the others elect one of themselves.
const electionPause = 4 * time.Second

// restartIfIsolated restarts etcd whenever it leads over impaired links, until ctx is done. Its heartbeats would keep it the
// leader although nothing commits, and a transfer of the leadership waits for the entries that do not arrive.
func (d *Daemon) restartIfIsolated(ctx context.Context) {
	for probe.AwaitIsolation(ctx, d.o.Identity.DialTCP, d.followers) == nil {
		d.o.Log.Warn("restarting etcd to end its leadership: the network to the other members loses large packets")
		_ = d.do(ctx, func() error { // Run gets the error
			d.failed = d.stopEtcd()
			d.notBefore = time.Now().Add(electionPause)
			return nil
		})
	}
}

// followers returns the addresses of the other voters if this member is the leader.
func (d *Daemon) followers() (addresses []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e := d.mu.etcd; e == nil || e.Server.Leader() != e.Server.MemberID() {
		return nil
	}
	for _, m := range etcdwire.Voters(d.mu.state.GetMembers()) {
		if m.GetName() != d.mu.state.GetSelf().GetName() {
			addresses = append(addresses, m.GetAddress())
		}
	}
	return addresses
}
