package cli

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// poolServer is a metaserver with one pool. It passes on the requests of SetPool.
type poolServer struct {
	metav1.UnimplementedAdminServer
	asked chan *metav1.SetPoolRequest
}

var testPool = &metav1.Pool{
	Name: "ssd", Replicas: 3, UsableFree: 1 << 30, UsableCapacity: 4 << 30, Provisioned: 6 << 30, OvercommitMax: 2, Zones: []string{"a"},
	Chunkservers: 1, Copysets: 9, CopysetsBelow: 9, Warnings: []string{"Two zones are missing."},
}

func (poolServer) ListPools(context.Context, *metav1.ListPoolsRequest) (*metav1.ListPoolsReply, error) {
	return &metav1.ListPoolsReply{Pools: []*metav1.Pool{testPool}}, nil
}

func (s poolServer) SetPool(_ context.Context, r *metav1.SetPoolRequest) (*metav1.Pool, error) {
	s.asked <- r
	return testPool, nil
}

func TestPoolCommands(t *testing.T) {
	s := poolServer{asked: make(chan *metav1.SetPoolRequest, 1)}
	meta := metatest.Serve(t, s)
	out, _, err := run(t, meta, "pool", "list")
	if want := "ssd 1GiB 4GiB 6GiB 1.50 (limit 2) 3 1 1 9, 9 with fewer replicas"; err != nil || !strings.HasSuffix(strings.Join(strings.Fields(out), " "), want) {
		t.Errorf("%v\n%s", err, out)
	}
	if out, _, err = run(t, meta, "pool", "list", "-o", "json"); err != nil || !strings.Contains(out, `"usable_free_bytes": 1073741824`) {
		t.Errorf("%v\n%s", err, out)
	}
	for flags, want := range map[string]*metav1.SetPoolRequest{
		"--replicas 1 --force":  {Name: "ssd", Replicas: new(uint32(1)), Force: true},
		"--overcommit-max 1.5":  {Name: "ssd", OvercommitMax: new(1.5)},
		"--overcommit-max none": {Name: "ssd", OvercommitMax: new(0.0)},
	} {
		if out, _, err = run(t, meta, strings.Fields("pool set ssd "+flags)...); err != nil || !strings.Contains(out, "Two zones are missing.") {
			t.Fatalf("%s: %v\n%s", flags, err, out)
		}
		if got := <-s.asked; !proto.Equal(got, want) {
			t.Errorf("%s: asked for %v", flags, got)
		}
	}
	for line, want := range map[string]string{
		"set ssd": "nothing to change", "set ssd --overcommit-max NaN": "not an overcommit limit", "create new --replicas 0": "1, 3, 5 or 7",
	} {
		if _, _, err = run(t, meta, strings.Fields("pool "+line)...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", line, err)
		}
	}
}
