package cluster

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// installTimeout limits the wait for each response to a raft snapshot.
	installTimeout = 5 * time.Second
	// partPauseMax is the longest pause of either end after a part.
	partPauseMax = 20 * time.Millisecond
	// RangeLen is the length of a range in the result of blockstore.Installer.Have, in bytes. The staged ranges come first,
	// and the last one is the old content.
	RangeLen = 32
)

// errReset means that the stream of a raft snapshot has ended early.
var errReset = errors.New("sim: the stream was reset")

// Install implements multiraft.Transport.
func (t *port) Install(ctx context.Context, to layout.ChunkserverID, m multiraft.Message, im *blockstore.Image, sent *atomic.Int64) error {
	s := &Stream{cl: t.cl, From: t.process, To: t.cl.Nodes[to-1], Message: m}
	defer s.Reset()
	return s.send(ctx, im, sent)
}

// pauseAfterPart sometimes lets other tasks run.
func (cl *Cluster) pauseAfterPart() {
	if cl.Dice.IntN(4) == 0 {
		cl.Sleep(time.Duration(cl.Dice.Int64N(int64(partPauseMax))))
	}
}

// arrived returns the receiver's copy of the message that announces a raft snapshot.
func arrived(m multiraft.Message) multiraft.Message {
	return multiraft.Message{Copyset: m.Copyset, Raft: clone(m.Raft), ImageBytes: m.ImageBytes}
}

// Stream carries a raft snapshot as a difference, as package peernet does. It ends early if either chunkserver crashes, a
// link between them is cut, or the sender gives up.
type Stream struct {
	cl      *Cluster
	From    *Process
	To      *Node
	Message multiraft.Message
	// receiver is nil until the offer has arrived. have is its response, which the sender has once accepted is set.
	receiver *Process
	have     []byte
	accepted bool
	// queue has the parts in flight. ended means that no more follow.
	queue        []part
	ended, reset bool
	// result is that of the receiver, which the sender has once answered is set.
	result   error
	answered bool
}

// part is a blockstore.ImagePart, or one frame with its blocks if frames is nil.
type part struct{ frames, data []byte }

// Reset ends the stream. The parts in flight are lost.
func (s *Stream) Reset() { s.reset = true }

// broken reports whether the stream has ended early.
func (s *Stream) broken() bool {
	from, to := int(s.From.Node.ID), int(s.To.ID)
	crashed := s.From.dead || s.receiver != nil && s.receiver.dead
	s.reset = s.reset || crashed || s.cl.Net.isCut(from, to) || s.cl.Net.isCut(to, from)
	return s.reset
}

// send offers the raft snapshot, sends what the receiver lacks, and returns the receiver's result.
func (s *Stream) send(ctx context.Context, im *blockstore.Image, sent *atomic.Int64) error {
	cl := s.cl
	cl.Net.send(int(s.From.Node.ID), int(s.To.ID), true, s.accept)
	cl.Park(func() bool { return s.accepted || s.answered || s.broken() }, cl.Clock()+installTimeout)
	if !s.accepted {
		return s.outcome()
	}
	if err := im.Omit(s.have); err != nil {
		return err
	}
	cl.Stats.Images++

	inFrames := cl.Dice.IntN(4) > 0 // a part holds most of a simulated copyset, so few would be interrupted
	for !s.answered && !s.broken() {
		next, err := nextPart(im, inFrames)
		if errors.Is(err, io.EOF) {
			s.ended = true
			break
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		s.queue = append(s.queue, next)
		sent.Add(int64(len(next.frames) + len(next.data)))
		cl.pauseAfterPart()
	}
	cl.Park(func() bool { return s.answered || s.broken() }, cl.Clock()+installTimeout)
	return s.outcome()
}

// outcome returns the result as the sender sees it.
func (s *Stream) outcome() error {
	switch {
	case s.answered:
		return s.result
	case s.broken():
		return errReset
	}
	return errNoAnswer
}

// nextPart reads the next part of a raft snapshot, or only its next frame.
func nextPart(im *blockstore.Image, frame bool) (part, error) {
	if frame {
		b, err := im.Next(nil)
		return part{data: b}, err
	}
	var p blockstore.ImagePart
	defer p.Free()
	err := im.NextPart(&p, true)
	return part{frames: slices.Clone(p.Frames), data: slices.Clone(p.Data)}, err
}

// accept starts the receiver's task.
func (s *Stream) accept() {
	if !s.To.serves() {
		return
	}
	p := s.To.Process
	s.receiver = p
	s.cl.Spawn(p, TaskReceive, func() {
		p.Taking++
		s.cl.Park(func() bool { return p.syncing == 0 }, 0)
		s.result = s.receive()
		p.Taking--
		s.respond(&s.answered)
	})
}

// respond sets a flag when the receiver's response reaches the sender.
func (s *Stream) respond(arrived *bool) {
	s.cl.Net.send(int(s.To.ID), int(s.From.Node.ID), true, func() { *arrived = true })
}

// receive stages the raft snapshot and installs it.
func (s *Stream) receive() error {
	cl, p, id := s.cl, s.receiver, s.Message.Copyset
	g, began := p.Host.Group(id), cl.Steps
	in, err := p.Host.ReceiveImage(arrived(s.Message))
	if err != nil {
		return err
	}
	defer in.Close()

	s.have = in.Have()
	resumed := len(s.have) > RangeLen
	if !resumed {
		p.staged[id] = true
	}
	cl.Say("chunkserver %d: copyset %d: a raft snapshot of index %d begins; resumed: %v", p.Node.ID, id, s.Index(), resumed)
	cl.hooks.Offered(s, s.have)
	s.respond(&s.accepted)

	if err = s.write(in); err == nil {
		cl.hooks.Finishing(s)
		err = in.Finish()
	}
	if errors.Is(err, blockstore.ErrMismatch) && !s.mayMismatch(g, began) {
		cl.Find("chunkserver %d: copyset %d: the raft snapshot of index %d from %d: %w", p.Node.ID, id, s.Index(), s.From.Node.ID, err)
	}
	if err != nil {
		return err
	}
	s.count(in.Borrows(), resumed)
	s.compareReplicas()
	return nil
}

// Index returns the log index of the raft snapshot.
func (s *Stream) Index() uint64 { return s.Message.Raft.GetSnapshot().GetMetadata().GetIndex() }

// write writes the parts as they arrive.
func (s *Stream) write(in *multiraft.Incoming) (err error) {
	for err == nil {
		s.cl.Park(func() bool { return len(s.queue) > 0 || s.ended || s.broken() }, 0)
		switch {
		case s.broken():
			s.cl.Stats.Interrupted++
			return errReset
		case len(s.queue) == 0:
			return nil
		case s.queue[0].frames == nil:
			_, err = in.Write(s.queue[0].data)
		default:
			err = in.WritePart(s.queue[0].frames, s.queue[0].data)
		}
		s.queue = s.queue[1:]
		s.cl.hooks.Streaming(s)
		s.cl.pauseAfterPart()
	}
	return err
}

// mayMismatch reports whether blockstore.ErrMismatch can be right for the receiving peer g. The next raft snapshot would
// be whole, and so hide any fault that has caused it. It can be right only in these cases:
//
//   - Replicas have versions of their own, which are not in the log.
//   - The receiver's index is damaged, so it may lack leaves.
//   - Since the step began, the old content was removed or replaced, or has overtaken the raft snapshot.
//
// Damaged blocks are no reason, because they keep their checksums. Neither is a repaired block that is ahead: if it is
// ahead of the raft snapshot too, that is refused with apply.ErrAhead.
func (s *Stream) mayMismatch(g *multiraft.Group, began uint64) bool {
	p, plan := s.receiver, s.cl.Plan
	removed := p.Host.Group(g.ID()) != g
	replaced := p.replacing > 0 || p.replacedAt >= began
	return plan.Versions || plan.Ill == IndexFlips && p.Node.Sick() || removed || replaced || g.Applied() >= s.Index()
}

// count counts a difference that was installed.
func (s *Stream) count(kept, resumed bool) {
	st := &s.cl.Stats
	st.Installed++
	if kept {
		st.Kept++
	}
	if resumed {
		st.Resumed++
	}
	if resumed && !s.receiver.staged[s.Message.Copyset] {
		st.ResumedAfterRestart++
	}
}

// compareReplicas asks for digests, before later writes can hide a wrong block.
func (s *Stream) compareReplicas() {
	for _, set := range s.cl.Sets {
		if set.ID == s.Message.Copyset {
			s.cl.CompareReplicas(set)
		}
	}
}
