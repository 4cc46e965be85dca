package etcdclient

import (
	"context"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// oldEtcd is an etcd of one member that does not report its quota.
type oldEtcd struct {
	maintenanceClient
	size, inUse         int64
	revision, compacted int64
	full                bool
	// denial is the response to the calls that need the role root.
	denial error
}

func (e *oldEtcd) Status(context.Context, string) (*clientv3.StatusResponse, error) {
	r := &clientv3.StatusResponse{Header: &etcdserverpb.ResponseHeader{Revision: e.revision}, DbSize: e.size, DbSizeInUse: e.inUse}
	if e.full {
		r.Errors = []string{"memberID:1 alarm:NOSPACE"}
	}
	return r, nil
}

func (e *oldEtcd) Get(_ context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	if clientv3.OpGet(key, opts...).Rev() < e.compacted {
		return nil, rpctypes.ErrCompacted
	}
	return &clientv3.GetResponse{}, nil
}

func (e *oldEtcd) Compact(context.Context, int64, ...clientv3.CompactOption) (*clientv3.CompactResponse, error) {
	return nil, e.denial
}

func (e *oldEtcd) Defragment(context.Context, string) (*clientv3.DefragmentResponse, error) {
	if e.denial == nil {
		e.size = e.inUse
	}
	return nil, e.denial
}

func (e *oldEtcd) AlarmList(context.Context) (*clientv3.AlarmResponse, error) {
	r := &clientv3.AlarmResponse{}
	if e.full {
		r.Alarms = []*etcdserverpb.AlarmMember{{Alarm: etcdserverpb.AlarmType_NOSPACE}}
	}
	return r, nil
}

func (e *oldEtcd) AlarmDisarm(context.Context, *clientv3.AlarmMember) (*clientv3.AlarmResponse, error) {
	e.full = e.full && e.denial != nil
	return nil, e.denial
}

// TestUnknownQuota: a full etcd that does not report its quota is defragmented and disarmed, whether that quota is
// below or above the default.
func TestUnknownQuota(t *testing.T) {
	for _, e := range []*oldEtcd{{size: 2 << 20, inUse: 1 << 10}, {size: 8 << 30, inUse: 3 << 30}} {
		e.revision = 10
		e.full = true
		u := NewMaintainer(e, fixed("a"), "record", zap.NewNop())
		u.poll(t.Context())
		if all, _ := u.Members(); !all[0].QuotaGuessed || all[0].Quota != e.size {
			t.Errorf("while it is full: %+v", all[0])
		}
		u.freeSpace(t.Context(), time.Now().Add(fullFor))
		if e.full || e.size != e.inUse {
			t.Errorf("afterwards: %+v", e)
		}
	}
}

// TestDefragmentationDenied: etcd 3.4 lets any user compact, and denies the defragmentation in its own words.
func TestDefragmentationDenied(t *testing.T) {
	e := &oldEtcd{size: 2 << 20, revision: 10, full: true, denial: status.Error(codes.Unknown, "auth: permission denied")}
	u := NewMaintainer(e, fixed("a"), "record", zap.NewNop())
	u.poll(t.Context())
	u.freeSpace(t.Context(), time.Now().Add(fullFor))
	u.reportDenied()
	if all, _ := u.Members(); !all[0].Denied {
		t.Error("the denial is not reported")
	}
}

// TestCompactionDenied: a user without the role root is reported, unless etcd compacts itself and has free space.
func TestCompactionDenied(t *testing.T) {
	e := &oldEtcd{size: 1 << 20, revision: 10, denial: rpctypes.ErrPermissionDenied}
	u := NewMaintainer(e, fixed("a"), "record", zap.NewNop())
	now := time.Now()
	u.compact(t.Context(), now, e.revision)
	for _, step := range []struct {
		name   string
		after  time.Duration
		change func()
		want   bool
	}{
		{"the first denial", historyKept, func() {}, true},
		{"etcd compacts itself", historyKept, func() { e.compacted = e.revision }, false},
		{"its retention is an hour", time.Hour, func() {}, false},
		{"it has stopped compacting", autoCompactMax, func() {}, true},
		{"it compacts again", historyKept, func() { e.compacted = e.revision }, false},
		{"it is full", pollEvery, func() { e.full = true }, true},
		{"the user has the role root", pollEvery, func() { e.denial = nil }, false},
	} {
		step.change()
		now = now.Add(step.after)
		e.revision += 10
		u.compact(t.Context(), now, u.poll(t.Context()))
		u.reportDenied()
		if all, _ := u.Members(); all[0].Denied != step.want {
			t.Errorf("%s: reported: %v", step.name, !step.want)
		}
	}
}
