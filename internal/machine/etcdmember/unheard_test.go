package etcdmember

import (
	"syscall"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// TestUnheardVoterBlocksRecovery: a voter that accepts connections blocks a recovery although it reports no state, until it is gone.
func TestUnheardVoterBlocksRecovery(t *testing.T) {
	long(t)
	t.Parallel()
	s := newSite(t)
	a := s.founder()
	b := s.node().start()
	a.put("1")
	a.add(b)
	b.in(etcdwire.Member)
	s.check(a.cmd.Process.Signal(syscall.SIGSTOP))
	b.recover(&metav1.EtcdRecovery{Apply: true}, "run systemctl stop ashlar on")
	a.kill()
	b.recover(&metav1.EtcdRecovery{}, "")
}
