package etcdmember

import (
	"cmp"
	"io"
	"math/rand/v2"
	"os"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// etcd's own --force-new-cluster is not used. It fails on a learner, and it keeps the cluster id and the member id, so
// old members could not be told from new ones.

// newCluster replaces the member by the only member of a new cluster, and returns its state. With keep, the new cluster
// has the keys of the old member. etcd must not be running. A crash leaves either the old member or the new one.
func (d directory) newCluster(generation int64, keep bool, fatal fatalHook) (*metav1.EtcdState, error) {
	self := &metav1.EtcdPeer{Name: etcdwire.NewName(), Id: rand.Uint64() | 1}
	s := &metav1.EtcdState{
		Phase: etcdwire.Member, Self: self, ClusterId: rand.Uint64() | 1, Generation: generation,
		Members: []*metav1.EtcdPeer{proto.CloneOf(self)},
	}
	if err := cmp.Or(os.RemoveAll(d.join(newDir)), os.MkdirAll(d.join(newDir, "snap"), 0o700)); err != nil {
		return nil, err
	}
	db := d.join(newDir, "snap", "db")
	if keep {
		if err := copyFile(db, d.join(memberDir, "snap", "db")); err != nil {
			return nil, err
		}
	}
	log := fatal.logger(d.log)
	if err := fatal.run(func() error { return cmp.Or(resetBackend(log, db, self), createLog(log, d.join(newDir, "wal"), s)) }); err != nil {
		return nil, err
	}
	if err := cmp.Or(atomicfile.SyncDir(d.join(newDir, "snap")), atomicfile.SyncDir(d.join(newDir)), atomicfile.SyncDir(d.path)); err != nil {
		return nil, err
	}
	if err := d.save(newDir, s); err != nil {
		return nil, err
	}
	if err := d.setAside("it continues as a new cluster"); err != nil {
		return nil, err
	}
	return s, d.rename(newDir, memberDir)
}

// The log of a new cluster starts with a raft snapshot at this position. Members that join later thus get the whole
// database, which has keys that are in no log entry.
const firstIndex, firstTerm uint64 = 1, 1

// resetBackend makes self the only member in etcd's database.
func resetBackend(log *zap.Logger, path string, self *metav1.EtcdPeer) error {
	be := backend.NewDefaultBackend(log, path)
	members := schema.NewMembershipBackend(log, be)
	members.MustCreateBackendBuckets()
	schema.CreateMetaBucket(be.BatchTx())
	if err := members.TrimMembershipFromBackend(); err != nil {
		return cmp.Or(err, be.Close())
	}
	m := &membership.Member{ID: types.ID(self.GetId())}
	m.PeerURLs = []string{etcdwire.PeerURL(self.GetName())}
	members.MustSaveMemberToBackend(m)
	tx := be.BatchTx()
	tx.LockOutsideApply()
	schema.UnsafeUpdateConsistentIndexForce(tx, firstIndex, firstTerm)
	tx.Unlock()
	be.ForceCommit()
	return be.Close()
}

func createLog(log *zap.Logger, dir string, s *metav1.EtcdState) error {
	id := s.GetSelf().GetId()
	metadata, err := proto.Marshal(&etcdserverpb.Metadata{NodeID: &id, ClusterID: new(s.GetClusterId())})
	if err != nil {
		return err
	}
	w, err := wal.Create(log, dir, metadata)
	if err != nil {
		return err
	}
	return cmp.Or(
		w.SaveSnapshot(&walpb.Snapshot{Index: new(firstIndex), Term: new(firstTerm), ConfState: &raftpb.ConfState{Voters: []uint64{id}}}),
		w.Save(&raftpb.HardState{Term: new(firstTerm), Vote: &id, Commit: new(firstIndex)}, nil),
		w.Close(),
	)
}

func copyFile(to, from string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close() //nolint:errcheck // read only
	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return cmp.Or(err, out.Sync(), out.Close())
}
