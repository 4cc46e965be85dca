package chunkrpc

import (
	"slices"
	"testing"
	"testing/synctest"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

// TestReadsWaitForConfirmation: every kind of read does its work at once, but is answered only as its confirmation says.
func TestReadsWaitForConfirmation(t *testing.T) {
	statuses := map[chunkwire.Status]multiraft.Reply{chunkwire.OK: {Status: multiraft.Done}, chunkwire.NotReady: {Status: multiraft.NotReady}}
	for want, confirmation := range statuses {
		onDirectDisk(t, func(t *testing.T, d *directDisk, se *session, send func(...*chunkv1.Request)) {
			allocation, search := readOf(4, 9, fastChunk, 4096), readOf(5, 9, fastChunk, 1)
			allocation.Op, search.Op = chunkv1.Op_OP_ALLOCATION, chunkv1.Op_OP_FIND_CHUNKS
			reads := []*chunkv1.Request{readOf(1, 9, cachedChunk, 4096), readOf(2, 9, fastChunk, 4096), readOf(3, 9, fastChunk, 1<<20), allocation, search}
			d.unconfirmed = make(chan multiraft.Waiter, len(reads))

			send(append(reads, writeOf(6, make([]byte, 4096)))...)
			d.acceptAll()
			d.end(nil)
			if got := answered(t, se); !slices.Equal(got, []uint64{6}) || d.pinned.Load() != 0 {
				t.Fatalf("without a confirmation, the responses are %v, and %d reads are on the disk", got, d.pinned.Load())
			}

			for range reads {
				(<-d.unconfirmed).Done(confirmation)
			}
			synctest.Wait()
			responses := 0
			for se.Next() != nil {
				for _, p := range se.sent {
					responses++
					if p.Status != want || want != chunkwire.OK && len(p.Data) > 0 {
						t.Errorf("request %d: status %d with %d bytes, want %d", p.ID, p.Status, len(p.Data), want)
					}
				}
			}
			if responses != len(reads) {
				t.Errorf("%d responses to %d reads", responses, len(reads))
			}
		})
	}
}
