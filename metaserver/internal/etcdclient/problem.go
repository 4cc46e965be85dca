package etcdclient

import (
	"sync/atomic"

	"go.uber.org/zap"
)

// problem is the reason why etcd can not be used, if an administrator has to change something.
type problem struct {
	log  *zap.Logger
	last atomic.Pointer[error]
}

// report notes and returns err. The log has each reason once.
func (t *problem) report(err error) error {
	if old := t.last.Swap(&err); old == nil || (*old).Error() != err.Error() {
		t.log.Error("etcd can not be used", zap.Error(err))
	}
	return err
}

// clear notes that etcd has answered.
func (t *problem) clear() {
	if t.last.Load() != nil {
		t.last.Store(nil)
	}
}

// Problem returns the reason why etcd can not be used if an administrator has to change something, else nil.
func (m *Client) Problem() error {
	if e := m.problem.last.Load(); e != nil {
		return *e
	}
	return nil
}
