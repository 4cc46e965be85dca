package cluster

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftnode"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sideload"
	"github.com/ashlar-storage/ashlar/internal/base/payload"
)

// The network treats large entries as peernet does, so that their buffers are reused. A free buffer is overwritten, and
// a peer that still reads it stores or sends a wrong entry.

// holdStep is the unit of the time for which the network holds the buffers of a message.
const holdStep = 40 * time.Millisecond

// giveBack replaces a message that has large entries with a copy, which the simulation may keep. The original must stay
// intact until its buffers are released a while later.
func (t *port) giveBack(m *multiraft.Message) {
	if raftnode.Payload(m.Raft.GetEntries()) < sideload.Min {
		return
	}
	original := m.Raft
	sent := clone(m.Raft)
	lent := m.Lent
	m.Raft = sent
	m.Lent = nil
	t.cl.After(time.Duration(sent.GetIndex()%8)*holdStep, func() {
		if !proto.Equal(original, sent) {
			t.cl.Find("chunkserver %d: the entries after %d changed in the send queue", t.process.Node.ID, sent.GetIndex())
		}
		payload.Release(lent)
	})
}

// pool moves the data of a long message's entries into one buffer. It returns nil for a short message.
func pool(entries []*raftpb.Entry) *payload.Buffer {
	n := raftnode.Payload(entries)
	if n < sideload.Min {
		return nil
	}
	b, space := payload.New(int(n), 0)
	for _, e := range entries {
		if k := copy(space, e.GetData()); k > 0 {
			e.Data, space = space[:k:k], space[k:]
		}
	}
	return b
}
