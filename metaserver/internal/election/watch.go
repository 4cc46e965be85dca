package election

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// watch signals changes of the keys below prefix, from a revision on, until the stream to the member ends. It does not
// use the etcd client's Watch, which reconnects by itself and waits on a global channel that stops virtual time.
func watch(ctx context.Context, member *clientv3.Client, prefix string, revision int64, changes chan<- struct{}) {
	stream, err := pb.NewWatchClient(member.ActiveConnection()).Watch(clientv3.WithRequireLeader(ctx))
	if err != nil {
		return
	}
	create := &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix)), StartRevision: revision}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		return
	}
	for {
		r, err := stream.Recv()
		if err != nil || r.GetCanceled() {
			return
		}
		if len(r.GetEvents()) == 0 {
			continue
		}
		wait.Signal(changes)
	}
}
