package chunkserver

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
	"github.com/ashlar-storage/ashlar/storage/recordcopy"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// recordsMeta is a metaserver that has a file with the number of its content.
type recordsMeta struct {
	metav1.UnimplementedNodeServer
	content atomic.Int64
	asked   atomic.Int64
	cut     atomic.Bool
}

func (m *recordsMeta) FetchRecords(r *metav1.FetchRecordsRequest, s grpc.ServerStreamingServer[metav1.FetchRecordsReply]) error {
	m.asked.Add(1)
	n := m.content.Load()
	c := recordcopy.Content{byte(n)}
	if bytes.Equal(r.GetContent(), c[:]) {
		return nil
	}
	f := &metav1.BackupFile{TimeUnixMs: time.Unix(n*3600, 0).UnixMilli(), Term: 1, Revision: n, Content: c[:], Size: 2}
	if err := s.Send(&metav1.FetchRecordsReply{File: f}); err != nil || m.cut.Load() {
		return err
	}
	for range 2 {
		if err := s.Send(&metav1.FetchRecordsReply{Data: []byte{byte(n)}}); err != nil {
			return err
		}
	}
	return nil
}

// TestRecords: a chunkserver fetches each copy once, keeps those before, and has them all after a restart without any metaserver.
func TestRecords(t *testing.T) {
	m := &recordsMeta{}
	c, err := metaclient.Dial([]string{metatest.Serve(t, m)}, metaclient.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	fs := vfstest.NewMem()
	r := newMetadataCopier(fs, "d", zap.NewNop())
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); r.run(ctx, c) }()
	defer func() { cancel(); <-done }()
	has := func(r *metadataCopier, revisions ...int64) bool {
		var got []int64
		for _, f := range r.dir.Files() {
			got = append(got, f.Revision)
		}
		return slices.Equal(got, revisions)
	}
	for n := int64(1); n <= 3; n++ {
		m.content.Store(n)
		for deadline := time.Now().Add(hangMax); !has(r, []int64{3, 2, 1}[3-n:]...); time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("copy %d: %+v", n, r.dir.Files())
			}
			r.notify(recordcopy.Content{byte(n)}) // as each heartbeat does
		}
	}
	if n := m.asked.Load(); n != 3 {
		t.Errorf("asked %d times for 3 copies", n)
	}
	m.cut.Store(true)
	m.content.Store(4)
	if _, err := c.FetchRecords(t.Context(), r.dir); err == nil || !has(r, 3, 2, 1) {
		t.Errorf("a copy that was cut off: %v %+v", err, r.dir.Files())
	}
	if again := newMetadataCopier(fs, "d", zap.NewNop()); !has(again, 3, 2, 1) {
		t.Errorf("after a restart: %+v", again.dir.Files())
	}
}
