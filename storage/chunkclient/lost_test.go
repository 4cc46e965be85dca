package chunkclient

import (
	"context"
	"strings"
	"testing"
	"time"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestLost: a request in flight leaves a lost chunkserver immediately. Neither a hint nor a later directory leads back
// to it.
func TestLost(t *testing.T) {
	lost := &echo{answer: func(*chunkv1.Request) *chunkv1.Response { return nil }}
	survivor := &echo{}
	survivor.answer = func(*chunkv1.Request) *chunkv1.Response {
		if survivor.count()%3 != 0 {
			return &chunkv1.Response{Status: chunkv1.Status_STATUS_NOT_LEADER, Leader: 1}
		}
		return &chunkv1.Response{Status: chunkv1.Status_STATUS_OK}
	}
	d := Directory{Members: map[layout.CopysetID][]layout.ChunkserverID{1: {1, 2}}, Addresses: map[layout.ChunkserverID]string{}}
	d.Addresses[1], _ = serveAs(t, 1, lost, "127.0.0.1:0")
	d.Addresses[2], _ = serveAs(t, 2, survivor, "127.0.0.1:0")
	r := NewRouter(Options{Attempt: time.Hour})
	defer r.Close()
	r.SetDirectory(d)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var a Attempt
	r.Begin(&a, &chunkwire.Request{Op: chunkwire.Discard, Copyset: 1}, nil)
	testenv.Eventually(t, "the request arrives", func() bool { return lost.count() == 1 })
	r.SetDirectory(Directory{Members: d.Members, Addresses: d.Addresses, Lost: []layout.ChunkserverID{1}})
	if res, err := a.End(ctx, nil, nil); err != nil || res.Status != chunkwire.OK || !a.Open() {
		t.Fatalf("%+v, %v, open: %v", res, err, a.Open())
	}
	r.SetDirectory(d)
	if _, err := r.Do(ctx, &chunkwire.Request{Op: chunkwire.Discard, Copyset: 1}, nil); err != nil {
		t.Fatal(err)
	}
	if lost.count() != 1 || len(d.Members[1]) != 2 {
		t.Errorf("%d requests to the lost chunkserver; the caller's members are %v", lost.count(), d.Members)
	}
}

// TestLostAtSameAddress: a lost chunkserver that returns at the address of its replacement gets no request, even on a
// link from before the salvage.
func TestLostAtSameAddress(t *testing.T) {
	ok := func(*chunkv1.Request) *chunkv1.Response { return &chunkv1.Response{Status: chunkv1.Status_STATUS_OK} }
	lost := &echo{answer: ok}
	replacement := &echo{answer: ok}
	address, stop := serveAs(t, 4, replacement, "127.0.0.1:0")
	d := Directory{
		Members: map[layout.CopysetID][]layout.ChunkserverID{1: {4}}, Addresses: map[layout.ChunkserverID]string{1: address, 4: address},
	}
	r := NewRouter(Options{})
	defer r.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, d.Lost = range [][]layout.ChunkserverID{nil, {1}} {
		r.SetDirectory(d)
		if _, err := r.Do(ctx, &chunkwire.Request{Op: chunkwire.Discard, Copyset: 1}, nil); err != nil {
			t.Fatal(err)
		}
	}
	stop()
	serveAs(t, 1, lost, address)
	testenv.Eventually(t, "the stream is refused", func() bool {
		try, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
		defer cancel()
		_, err := r.Do(try, &chunkwire.Request{Op: chunkwire.Discard, Copyset: 1}, nil)
		if lost.count() > 0 {
			t.Fatal("the lost chunkserver got a request")
		}
		return strings.Contains(err.Error(), "this is chunkserver 1, not 4")
	})
}
