package peernet

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// A stream with the purpose RaftSnapshot carries one raft snapshot. The receiver reports an error by ending the stream.
//
//	sender                                                         receiver
//	the first ImagePart  ─────────────────────────────────────────►
//	                                             ◄──────────────── have and blockstore.Installer.Have
//	for each blockstore.ImagePart:
//	0 rate_min u64  8 length of Frames u32  12 Frames, Data  ────►
//	                                             ◄──────────────── short or long, whenever its wish changes
//	the same without Frames and Data, as the end ────────────────►
//	                                             ◄──────────────── installed
const (
	partHeader = 12
	// The first byte of each response. 1 is reserved.
	installed, short, long, have = 2, 3, 4, 5
	// responseMax is the maximum length of a response.
	responseMax = 1 + blockstore.HaveMax
	// partsAhead is the number of a transfer's buffers: one part is read while the other is sent.
	partsAhead = 2
)

// outPart is a buffer of a sender.
type outPart struct {
	blockstore.ImagePart
	frame *stream.Frame
}

// outParts is the source of a sender's stream. Its buffers go round: free, filled by the sender, ready, sent.
type outParts struct {
	free, ready chan *outPart
	sending     *outPart
}

// Next implements stream.Source.
func (o *outParts) Next() *stream.Frame {
	if o.sending != nil {
		o.free <- o.sending
		o.sending = nil
	}
	select {
	case o.sending = <-o.ready:
		return o.sending.frame
	default:
		return nil
	}
}

// snapSender sends one raft snapshot on a stream.
type snapSender struct {
	n         *Net
	conn      *stream.Conn
	parts     outParts
	responses chan []byte
	// short is set while the receiver wants short parts.
	short atomic.Bool
}

// sendSnapshot sends a raft snapshot on a stream of its own.
func (n *Net) sendSnapshot(ctx context.Context, to layout.ChunkserverID, address string, first *raftv1.ImagePart, im *blockstore.Image, sent *atomic.Int64) error {
	ctx, done := n.lost.watch(ctx, to)
	defer done()
	conn, err := stream.Dial(ctx, n.cfg.Identity, address, stream.Hello{Purpose: stream.RaftSnapshot, Cluster: n.cfg.Cluster, From: n.cfg.Self, To: to}, responseMax)
	if err != nil {
		return fmt.Errorf("peernet: %w", err)
	}
	s := &snapSender{n: n, conn: conn, responses: make(chan []byte, 2)}
	s.parts.free = make(chan *outPart, partsAhead)
	s.parts.ready = make(chan *outPart, partsAhead)
	var buffers [partsAhead]outPart
	for i := range buffers {
		buffers[i].frame = stream.NewFrame(partHeader)
		s.parts.free <- &buffers[i]
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	wg.Go(func() { cancel(conn.Run(ctx, &s.parts, s.response, nil)) })
	err = s.send(ctx, first, im, sent)
	conn.Close()
	wg.Wait()
	for i := range buffers {
		buffers[i].frame.Free()
		buffers[i].Free()
	}
	if err != nil {
		return fmt.Errorf("peernet: %w", err)
	}
	return nil
}

func (s *snapSender) response(b []byte) error {
	switch {
	case len(b) == 1 && (b[0] == short || b[0] == long):
		s.short.Store(b[0] == short)
	case len(b) > 0 && len(s.responses) < cap(s.responses):
		s.responses <- slices.Clone(b)
	default:
		return errors.New("unexpected response to a raft snapshot")
	}
	return nil
}

// await waits for a response of the given kind.
func (s *snapSender) await(ctx context.Context, want byte) ([]byte, error) {
	var got []byte
	select {
	case got = <-s.responses:
	case <-ctx.Done():
		if len(s.responses) == 0 {
			return nil, context.Cause(ctx)
		}
		got = <-s.responses
	}
	if got[0] != want {
		return nil, fmt.Errorf("response %d to a raft snapshot, not %d", got[0], want)
	}
	return got, nil
}

// offer announces the raft snapshot, and omits from it what the receiver has.
func (s *snapSender) offer(ctx context.Context, first *raftv1.ImagePart, im *blockstore.Image) (err error) {
	first.Difference = true
	p := <-s.parts.free
	if p.frame.Buf, err = (proto.MarshalOptions{}).MarshalAppend(p.frame.Buf, first); err != nil {
		return err
	}
	s.post(p)
	response, err := s.await(ctx, have)
	if err != nil {
		return err
	}
	return im.Omit(response[1:])
}

// send returns once the receiver has installed the raft snapshot. ctx ends with the stream.
func (s *snapSender) send(ctx context.Context, first *raftv1.ImagePart, im *blockstore.Image, sent *atomic.Int64) error {
	if err := s.offer(ctx, first, im); err != nil {
		return err
	}
	for pause, throttled := s.n.begin(), true; ; {
		var p *outPart
		select {
		case p = <-s.parts.free:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		began := time.Now()
		err := im.NextPart(&p.ImagePart, throttled || s.short.Load())
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		took := time.Since(began)
		size := len(p.Frames) + len(p.Data)
		rateMin := s.n.rateMin(im.Copyset())
		f := p.frame
		f.Reset()
		f.Buf = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint64(f.Buf, rateMin), uint32(len(p.Frames)))
		f.Buf = append(f.Buf, p.Frames...)
		f.Lend(p.Data)
		f.Except(len(p.Data))
		s.post(p)
		if err != nil {
			_, err := s.await(ctx, installed)
			return err
		}
		sent.Add(int64(size))
		throttled = pause(ctx, size, took, rateMin)
	}
}

func (s *snapSender) post(p *outPart) {
	s.parts.ready <- p
	s.conn.Wake()
}

// snapReceiver receives one raft snapshot on a stream.
type snapReceiver struct {
	n     *Net
	conn  *stream.Conn
	pause Pause
	// in is set from the first batch to the end.
	in           *multiraft.Incoming
	ended, short bool
	// response is the latest response until it is sent. A later one supersedes it.
	response atomic.Pointer[stream.Frame]
}

// receiveSnapshot serves a stream with the purpose RaftSnapshot.
func (n *Net) receiveSnapshot(ctx context.Context, conn *stream.Conn) {
	ctx, done := n.lost.watch(ctx, conn.From)
	defer done()
	r := &snapReceiver{n: n, conn: conn, pause: n.begin()}
	take := func(b []byte) error {
		err := r.take(ctx, b)
		if err != nil && ctx.Err() == nil { // the sender only sees the stream end
			n.log.Warn("raft snapshot refused", zap.Uint64("from", uint64(conn.From)), zap.Error(err))
		}
		return err
	}
	_ = conn.Run(ctx, r, take, nil) // the sender logs a broken stream
	if r.in != nil {
		r.in.Close()
	}
}

// Next implements stream.Source.
func (r *snapReceiver) Next() *stream.Frame { return r.response.Swap(nil) }

func (r *snapReceiver) respond(response ...byte) {
	f := stream.NewFrame(len(response))
	f.Buf = append(f.Buf, response...)
	r.response.Store(f)
	r.conn.Flush()
}

// take handles a batch. While it writes a part, the next ones arrive in the socket.
func (r *snapReceiver) take(ctx context.Context, b []byte) error {
	if r.n.lost.has(r.conn.From) {
		return errLost
	}
	if r.in == nil && !r.ended {
		return r.begin(b)
	}
	if r.ended || len(b) < partHeader || int64(binary.LittleEndian.Uint32(b[8:])) > int64(len(b)-partHeader) {
		return errors.New("invalid part of a raft snapshot")
	}
	rateMin := binary.LittleEndian.Uint64(b)
	frames := binary.LittleEndian.Uint32(b[8:])
	b = b[partHeader:]
	if len(b) == 0 {
		return r.finish()
	}
	began := time.Now()
	if err := r.in.WritePart(b[:frames], b[frames:]); err != nil {
		return err
	}
	was := r.short
	r.short = r.pause(ctx, len(b), time.Since(began), rateMin)
	switch {
	case r.short && !was:
		r.respond(short)
	case !r.short && was:
		r.respond(long)
	}
	return ctx.Err()
}

// begin handles the first batch.
func (r *snapReceiver) begin(b []byte) (err error) {
	first := &raftv1.ImagePart{}
	if err := proto.Unmarshal(b, first); err != nil {
		return err
	}
	if r.in, err = r.n.accept(first); err != nil {
		return err
	}
	r.respond(append([]byte{have}, r.in.Have()...)...)
	return nil
}

func (r *snapReceiver) finish() error {
	err := r.in.Finish()
	r.in.Close() // before the response, after which the sender may begin another one
	r.in = nil
	r.ended = true
	if err != nil {
		return err
	}
	r.n.transferred()
	r.respond(installed)
	return nil
}
