package clusterview

import (
	"cmp"
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Tasks returns the running tasks. health.Tasks adds a salvage, and what a lost quorum means for them.
func (p *View) Tasks(scrubs map[layout.ChunkserverID]*metav1.Scrubbing) []*metav1.Task {
	out := p.transfers()
	for _, c := range p.Cluster.Chunkservers {
		subject := fmt.Sprintf("chunkserver %d", c.ID)
		if s := scrubs[c.ID]; c.Up && s.GetBeganUnixMs() != 0 {
			out = append(out, &metav1.Task{
				Kind: "scrub", Subject: subject, Chunkserver: uint64(c.ID),
				Done: s.GetDoneBytes(), Total: max(c.Space.Content+c.Space.Versions, s.GetDoneBytes()), StartedUnixMs: s.GetBeganUnixMs(),
			})
		}
	}
	for _, c := range p.Cluster.Copysets {
		if op := p.Copyset(c).GetOperation(); op != nil {
			out = append(out, &metav1.Task{
				Kind: "move", Subject: fmt.Sprintf("copyset %d", c.Record.ID), Done: op.GetDoneBytes(), Total: op.GetTotalBytes(),
				Error:         cmp.Or(op.GetError(), op.GetStalled()),
				StartedUnixMs: op.GetStartedUnixMs(), FromChunkserver: uint64(c.Record.Op.Last().OldChunkserver), ToChunkserver: op.GetNewChunkserver(),
			})
		}
	}
	for _, v := range p.Catalog.Volumes {
		var m metav1.Volume
		p.addClone(&m, v)
		if w := m.GetWork(); w != nil && v.Clone.Inbound.Kind == "" { // its job is a task
			out = append(out, &metav1.Task{
				Kind: w.GetKind(), Subject: "volume " + v.Name, Done: w.GetDone(), Total: w.GetTotal(), StartedUnixMs: w.GetStartedUnixMs(), Error: w.GetError(),
			})
		}
		if f := p.Fill(v); f != nil {
			out = append(out, &metav1.Task{
				Kind: "fill", Subject: "volume " + v.Name, Done: f.GetDone(), Total: f.GetTotal(), StartedUnixMs: f.GetStartedUnixMs(), Error: f.GetError(),
			})
		}
		if m := p.move(v); v.Move.Running() {
			out = append(out, &metav1.Task{
				Kind: "volume-move", Subject: "volume " + v.Name, Done: m.GetDone(), Total: m.GetTotal(), StartedUnixMs: m.GetStartedUnixMs(), Error: m.GetError(),
			})
		}
		if p.Catalog.Sanitizing[v.ID] != nil {
			out = append(out, &metav1.Task{
				Kind: "sanitize", Subject: "volume " + v.Name, Error: "unfinished, so hosts cannot use the volume: ashlar volume accept " + v.Name,
			})
		}
	}
	return out
}
