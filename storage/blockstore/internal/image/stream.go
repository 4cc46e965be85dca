package image

import (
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

// Next returns the next frame of the image's stream in buf's space, which grows to at most Max bytes; io.EOF
// after the last. An error, *extent.ChecksumError included, ends the stream; the receiver then aborts. Next and NextRun are
// not used on the same image.
func (r *Reader) Next(buf []byte) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	buf = buf[:0]
	switch r.stage {
	case stageHeader:
		r.stage, r.untold = stageState, slices.Sorted(maps.Keys(r.src.Versions))
		return AppendHeader(buf, r.src.Copyset, r.src.Index, r.src.Term, len(r.src.State), len(r.src.Versions) == 0), nil
	case stageState:
		if rest := r.src.State[r.stated:]; len(rest) > 0 {
			n := min(len(rest), payloadMax)
			r.stated += n
			return EndFrame(append(BeginFrame(buf, KindState), rest[:n]...), 0), nil
		}
		r.stage = stageVersions
		fallthrough
	case stageVersions:
		if len(r.untold) > 0 {
			v := r.untold[0]
			r.untold = r.untold[1:]
			return appendVersions(buf, v, r.src.Versions[v]), nil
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
	for r.todo == 0 {
		if err := r.nextLeafLocked(); err != nil {
			return nil, err
		}
		r.todo = r.cur.Own()
		if r.curID.Version != 0 || r.cur.Born != 0 || r.cur.Shared|r.cur.Zeroed != 0 {
			return appendLeaf(buf, r.curID, r.cur), nil
		}
	}
	run, err := r.readNextLocked()
	if err != nil {
		return nil, err
	}
	r.blocks += uint64(len(run.CRCs))
	return AppendBlocks(buf, run), nil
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
