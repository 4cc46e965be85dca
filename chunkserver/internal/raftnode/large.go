package raftnode

import (
	"bytes"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
)

// largeProposals keeps raft from copying large writes. Raft copies every proposal, so it gets only the command's
// header. The entry gets its data in the next Ready, before it leaves the worker.
//
// Raft counts the messages that it builds in between by the headers. Each large write is therefore stepped alone,
// which gives it a message of its own. The bytes that raft has missed are limited to half of Config.InflightBytes;
// beyond that, raft gets the whole command.
type largeProposals struct {
	stepped []steppedProposal // since the last Ready, in order
	// uncounted are the entries that raft counted by their headers and that may be in flight, in order. uncountedBytes
	// is their size, including those in stepped.
	uncounted      []uncountedEntry
	uncountedBytes uint64
}

type steppedProposal struct {
	*Proposal
	given []byte // to raft
}

type uncountedEntry struct{ index, bytes uint64 }

// proposeLarge steps a proposal whose data is in a buffer.
func (w *worker) proposeLarge(n *Node, p *Proposal) {
	if len(n.uncounted) > 0 {
		matched := n.matched(func(p *progress) bool { return p.State == tracker.StateReplicate })
		over := 0
		for ; over < len(n.uncounted) && n.uncounted[over].index <= matched; over++ {
			n.uncountedBytes -= n.uncounted[over].bytes
		}
		n.uncounted = slices.Delete(n.uncounted, 0, over)
	}
	given := p.Data
	size := uint64(len(p.Data))
	short := n.uncountedBytes+size <= w.all.cfg.InflightBytes/2
	if short {
		given = copyset.Header(given)
	}
	if !w.stepProposals(n, []*Proposal{p}, func(*Proposal) []byte { return given }) {
		return
	}
	if short {
		n.uncountedBytes += size
	}
	n.stepped = append(n.stepped, steppedProposal{p, given})
}

// completeLarge gives the entries of the stepped proposals their data. The messages of the Ready share these entries.
func (w *worker) completeLarge(n *Node, appended []*raftpb.Entry) {
	for _, s := range n.stepped {
		header := copyset.Header(s.Data) // it has the proposal's id
		at := slices.IndexFunc(appended, func(e *raftpb.Entry) bool {
			return len(e.GetData()) == len(s.given) && bytes.HasPrefix(e.GetData(), header)
		})
		if at < 0 {
			panic("raftnode: an accepted proposal is missing from the log") // before anything is sent or written
		}
		e := appended[at]
		e.Data = s.Data
		if len(s.given) < len(s.Data) {
			n.uncounted = append(n.uncounted, uncountedEntry{e.GetIndex(), uint64(len(s.Data))})
		}
		w.keep(n, s.buffer, appended[at:at+1])
		s.Data = nil
		s.buffer = nil
		appended = appended[at+1:]
	}
	clear(n.stepped)
	n.stepped = n.stepped[:0]
}
