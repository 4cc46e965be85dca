package chunkserver

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestVersionReplyIsNotCopied: the encoding is that of protobuf, but the data in it is the reply's own memory.
func TestVersionReplyIsNotCopied(t *testing.T) {
	data := bytes.Repeat([]byte{7}, layout.BlockSize)
	reply := &chunkv1.ReadVersionReply{Data: data, Crcs: []uint32{layout.CRC(data)}}
	want, err := proto.Marshal(reply)
	if err != nil {
		t.Fatal(err)
	}
	got, err := newServerCodec().Marshal(reply)
	if err != nil || !bytes.Equal(got.Materialize(), want) {
		t.Fatalf("the encoding differs: %v", err)
	}
	defer got.Free()
	if &got[1].ReadOnlyData()[0] != &data[0] {
		t.Error("the data was copied")
	}
}

// TestVersionReadsReuseMemory: replies come from the pool, and show nothing of an earlier one where a version has a hole.
func TestVersionReadsReuseMemory(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const length, reads = 1 << 20, 40
		b := newTestbed(t, 1)
		c := b.dial(b.leader())
		defer c.close()
		block := bytes.Repeat([]byte{7}, layout.BlockSize)
		write := request(chunkv1.Op_OP_WRITE, 0, 101, block)
		volumes := cut.Volumes([]layout.VolumeID{layout.VolumeID(write.GetVolume())})
		for _, q := range []*chunkv1.Request{
			write,
			{Op: chunkv1.Op_OP_HOLD, Copyset: write.GetCopyset(), Seq: 1, Data: volumes},
			{Op: chunkv1.Op_OP_KEEP, Copyset: write.GetCopyset(), Seq: 1, Data: volumes},
		} {
			for _, r := range c.do(q) {
				if r.GetStatus() != chunkv1.Status_STATUS_OK {
					t.Fatalf("%v: %v", q.GetOp(), r)
				}
			}
		}
		want := make([]byte, length)
		copy(want, block)
		q := &chunkv1.ReadVersionRequest{Copyset: write.GetCopyset(), Volume: write.GetVolume(), Version: 1, Chunk: write.GetChunk(), Length: length}
		reused := 0
		for range reads {
			used := versionBuffers.Get(length)
			if bytes.Equal(*used, want) {
				reused++
			}
			(*used)[length-1] = 1
			versionBuffers.Put(used)
			r, err := chunkv1.NewVersionsClient(c.conn).ReadVersion(t.Context(), q)
			if err != nil || !bytes.Equal(r.GetData(), want) || layout.VerifyBlocks(want, r.GetCrcs()) >= 0 {
				t.Fatalf("wrong data or checksums: %v", err)
			}
		}
		if reused == 0 { // a sync.Pool may drop any single buffer
			t.Errorf("none of %d replies returned its memory to the pool", reads)
		}
	})
}
