package image

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"slices"
)

type stage uint8

// The stages of a stream.
const (
	stageHeader stage = iota
	stageState
	stageVersions
	stageBlocks
	stageDone
)

// Next returns the next frame of the image's stream, or io.EOF after the last. It reuses buf, which grows to at most
// FrameMax bytes. Any error ends the stream, and the receiver then aborts. Without OnDamagedBlock, a damaged block is such an
// error (*extent.ChecksumError). Next and NextRun must not be used on the same image.
func (r *Reader) Next(buf []byte) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	buf, err := r.nextFrameLocked(buf)
	if err != nil || len(r.unread) == 0 {
		return buf, err
	}
	data, err := r.readLocked(r.leafBuffer())
	if err != nil {
		r.stage = stageDone
		return nil, err
	}
	return append(buf, data...), nil
}

// nextFrameLocked returns the next frame without its block data, and adds those blocks to the unread ones.
func (r *Reader) nextFrameLocked(buf []byte) ([]byte, error) {
	buf = buf[:0]
	switch r.stage {
	case stageHeader:
		r.stage = stageState
		r.unsent = slices.Sorted(maps.Keys(r.src.Live))
		if r.have != nil {
			return appendDifferenceHeader(buf, &r.src, r.planned), nil
		}
		return AppendHeader(buf, r.src.Copyset, r.src.Index, r.src.Term, len(r.src.State), len(r.src.Live) == 0), nil
	case stageState:
		if rest := r.src.State[r.stateSent:]; len(rest) > 0 {
			n := min(len(rest), payloadMax)
			r.stateSent += n
			return EndFrame(append(BeginFrame(buf, KindState), rest[:n]...), 0), nil
		}
		r.stage = stageVersions
		fallthrough
	case stageVersions:
		if len(r.unsent) > 0 {
			v := r.unsent[0]
			r.unsent = r.unsent[1:]
			return appendVersions(buf, v, r.src.Live[v]), nil
		}
		r.stage = stageBlocks
		fallthrough
	case stageBlocks:
		b, err := r.nextBlocksLocked(buf)
		if err == nil {
			return b, nil
		}
		r.stage = stageDone
		if errors.Is(err, io.EOF) {
			return EndFrame(binary.LittleEndian.AppendUint64(BeginFrame(buf, KindEnd), r.blocks), 0), nil
		}
		return nil, err
	case stageDone:
	}
	return nil, io.EOF
}

// nextBlocksLocked returns the next frame of a leaf.
func (r *Reader) nextBlocksLocked(buf []byte) ([]byte, error) {
	if r.closed {
		return nil, ErrClosed
	}
	if r.todo == 0 && r.have != nil {
		return r.nextLeavesLocked(buf)
	}
	for r.todo == 0 {
		if _, err := r.nextOutLocked(); err != nil {
			return nil, err
		}
		if r.curID.Version != 0 || r.cur.Born != 0 || r.cur.Shared|r.cur.Zeroed != 0 {
			return appendLeaf(buf, r.curID, r.cur), nil
		}
	}
	run := r.takeRunLocked()
	r.queueLocked(run)
	r.blocks += uint64(len(run.CRCs))
	return AppendBlocks(buf, run), nil
}

// nextLeavesLocked returns a frame with the next leaves, up to one that has blocks to send.
func (r *Reader) nextLeavesLocked(buf []byte) ([]byte, error) {
	buf = BeginFrame(buf, KindLeaves)
	var before *outLeaf
	for r.todo == 0 && len(buf) < leavesFull {
		l, err := r.nextOutLocked()
		if errors.Is(err, io.EOF) && before != nil {
			break
		}
		if err != nil {
			return nil, err
		}
		buf = appendOutLeaf(buf, l, before)
		before = l
	}
	return EndFrame(buf, 0), nil
}

// nextOutLocked makes the next leaf of the stream the current one, or returns io.EOF.
func (r *Reader) nextOutLocked() (*outLeaf, error) {
	for len(r.queue) == 0 {
		c, err := r.chains.next()
		if c == nil {
			return nil, cmp.Or(err, io.EOF)
		}
		r.queue = r.plan(c)
	}
	l := &r.queue[0]
	r.queue = r.queue[1:]
	r.curID, r.cur = l.ID, l.Leaf
	r.todo = l.toSend()
	return l, nil
}

// WriteTo writes the stream, frame by frame.
func (r *Reader) WriteTo(w io.Writer) (int64, error) {
	var total int64
	var buf []byte
	for {
		f, err := r.Next(buf)
		if errors.Is(err, io.EOF) {
			return total, nil
		}
		if err != nil {
			return total, err
		}
		n, err := w.Write(f)
		total += int64(n)
		if err != nil {
			return total, err
		}
		buf = f
	}
}
