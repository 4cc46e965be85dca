package etcdclient

import (
	"sync/atomic"

	"go.uber.org/zap"
)

// problem records why etcd is unusable, when an administrator has to intervene.
type problem struct {
	log  *zap.Logger
	last atomic.Pointer[error]
}

// report records and returns err. It logs err if it differs from the previous one.
func (t *problem) report(err error) error {
	if old := t.last.Swap(&err); old == nil || (*old).Error() != err.Error() {
		t.log.Error("cannot use etcd", zap.Error(err))
	}
	return err
}

// clear records that a call has succeeded.
func (t *problem) clear() {
	if t.last.Load() != nil {
		t.last.Store(nil)
	}
}

// Problem returns the reason why etcd is unusable if an administrator has to intervene, and nil otherwise.
func (m *Client) Problem() error {
	if b := m.builtin.Load(); b != nil && b.problem != nil {
		return b.problem
	}
	if e := m.problem.last.Load(); e != nil {
		return *e
	}
	return nil
}
