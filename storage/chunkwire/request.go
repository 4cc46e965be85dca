package chunkwire

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/protofield"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// Op is the operation of a request.
type Op int32

// The operations; chunk.proto documents them.
const (
	Read Op = iota + 1
	Write
	Discard
	WriteZeroes
	CompareAndWrite
	Allocation
	Raise
	RaiseAccess
	DeleteVolume
	_
	Hold
	Keep
	Drop
	_
	Rebase
	Detach
	Fill
	Lose
	Open
	ConfirmLeader
	FindChunks
	Pause
	Seal
	Describe
	Supply
)

// FindChunksMax limits the chunks that one FindChunks covers.
const FindChunksMax = 1024

// Request is one operation within one chunk.
type Request struct {
	// ID matches the request to its response. It is set by the link that sends the request.
	ID               uint64
	Op               Op
	Copyset          layout.CopysetID
	Chunk            layout.ChunkID
	Offset, Length   uint32
	Initiator        layout.InitiatorID
	Fence            layout.Fence
	AccessGeneration layout.AccessGeneration
	// Seq is 0 for a request that changes nothing.
	Seq      layout.Seq
	LowWater layout.Seq
	// Data is borrowed until AppendTo returns. In a parsed request it aliases the receive buffer.
	Data []byte
	// CRCs are the CRC32C of each whole block of Data, borrowed like Data. In a parsed request they belong to the
	// batch.
	CRCs []uint32
}

// Fields of Request.
const (
	requestID               = 1
	requestOp               = 2
	requestCopyset          = 3
	requestVolume           = 4
	requestChunk            = 5
	requestOffset           = 6
	requestLength           = 7
	requestInitiator        = 8
	requestFence            = 9
	requestAccessGeneration = 10
	requestSeq              = 11
	requestLowWater         = 12
	requestData             = 13
	requestCRCs             = 14
)

// RequestOverhead is an upper bound on the bytes that a request needs in a batch beyond Size: version, ID, tag and
// length.
const RequestOverhead = 32

// Size returns the length of the request's content without the ID, in bytes.
func (r *Request) Size() int {
	n := protofield.SizeVarint(uint64(r.Op)) + protofield.SizeVarint(uint64(r.Copyset)) + protofield.SizeVarint(uint64(r.Chunk.Volume)) +
		protofield.SizeVarint(uint64(r.Chunk.Index)) + protofield.SizeVarint(uint64(r.Offset)) + protofield.SizeVarint(uint64(r.Length)) +
		protofield.SizeVarint(uint64(r.Initiator)) + protofield.SizeBytes(sizeFence(r.Fence)) + protofield.SizeVarint(uint64(r.AccessGeneration)) +
		protofield.SizeVarint(uint64(r.Seq)) + protofield.SizeVarint(uint64(r.LowWater))
	if len(r.Data) > 0 {
		n += protofield.SizeBytes(len(r.Data))
	}
	if len(r.CRCs) > 0 {
		n += protofield.SizeBytes(4 * len(r.CRCs))
	}
	return n
}

// exceptMin is the minimum size, in bytes, at which a frame's checksum skips the whole blocks of a write.
const exceptMin = 16 << 10

// AppendTo appends the request to a batch; size is the result of Size.
func (r *Request) AppendTo(f *stream.Frame, size int) { r.encode(f, size, false) }

// lendMin is the minimum length of the whole blocks that LendTo does not copy, in bytes.
const lendMin = 64 << 10

// Lent returns how many bytes of Size need no space in the frame of LendTo.
func (r *Request) Lent() int {
	if _, blocks := r.blocks(); blocks >= lendMin {
		return blocks
	}
	return 0
}

// LendTo is like AppendTo, but does not copy the blocks of a large write. Data is borrowed until End is called on the
// result, which may be nil.
func (r *Request) LendTo(f *stream.Frame, size int) *stream.Loan {
	return r.encode(f, size, r.Lent() > 0)
}

// blocks returns the offset and the length of the whole blocks in the data of a write or a supply.
func (r *Request) blocks() (at, n int) {
	at = int(-r.Offset % layout.BlockSize)
	n = len(r.CRCs) * layout.BlockSize
	if r.Op != Write && r.Op != Supply || at+n > len(r.Data) {
		return 0, 0
	}
	return at, n
}

func (r *Request) encode(f *stream.Frame, size int, lend bool) (loan *stream.Loan) {
	b := protofield.AppendPrefix(f.Buf, batchList, protofield.SizeVarint(r.ID)+size)
	b = protofield.AppendVarint(b, requestID, r.ID)
	b = protofield.AppendVarint(b, requestOp, uint64(r.Op))
	b = protofield.AppendVarint(b, requestCopyset, uint64(r.Copyset))
	b = protofield.AppendVarint(b, requestVolume, uint64(r.Chunk.Volume))
	b = protofield.AppendVarint(b, requestChunk, uint64(r.Chunk.Index))
	b = protofield.AppendVarint(b, requestOffset, uint64(r.Offset))
	b = protofield.AppendVarint(b, requestLength, uint64(r.Length))
	b = protofield.AppendVarint(b, requestInitiator, uint64(r.Initiator))
	b = appendFence(b, requestFence, r.Fence)
	b = protofield.AppendVarint(b, requestAccessGeneration, uint64(r.AccessGeneration))
	b = protofield.AppendVarint(b, requestSeq, uint64(r.Seq))
	b = protofield.AppendVarint(b, requestLowWater, uint64(r.LowWater))
	if len(r.Data) > 0 {
		b = protofield.AppendPrefix(b, requestData, len(r.Data))
		rest := r.Data
		if at, n := r.blocks(); n >= exceptMin {
			f.Buf = append(b, rest[:at]...)
			if lend {
				loan = f.Borrow(rest[at : at+n])
			} else {
				f.Buf = append(f.Buf, rest[at:at+n]...)
			}
			f.Except(n)
			b = f.Buf
			rest = rest[at+n:]
		}
		b = append(b, rest...)
	}
	f.Buf = protofield.AppendFixed32s(b, requestCRCs, r.CRCs)
	return loan
}

// parse parses a request. Its checksums are appended to crcs, which is returned.
func (r *Request) parse(b []byte, crcs []uint32) ([]uint32, error) {
	first := len(crcs)
	var f protofield.Field
	for len(b) > 0 {
		var err error
		if b, err = f.Next(b); err != nil {
			return crcs, err
		}
		switch {
		case f.Type == protowire.VarintType:
			r.number(f.Num, f.Number)
		case f.Is(requestData, protowire.BytesType):
			r.Data = f.Bytes
		case f.Is(requestFence, protowire.BytesType):
			err = parseFence(&r.Fence, f.Bytes)
		case f.Num == requestCRCs:
			crcs, err = appendCRCs(crcs, &f)
		}
		if err != nil {
			return crcs, err
		}
	}
	r.CRCs = crcs[first:len(crcs):len(crcs)]
	return crcs, nil
}

func (r *Request) number(num protowire.Number, v uint64) {
	switch num {
	case requestID:
		r.ID = v
	case requestOp:
		r.Op = Op(int32(v))
	case requestCopyset:
		r.Copyset = layout.CopysetID(v)
	case requestVolume:
		r.Chunk.Volume = layout.VolumeID(v)
	case requestChunk:
		r.Chunk.Index = uint32(v)
	case requestOffset:
		r.Offset = uint32(v)
	case requestLength:
		r.Length = uint32(v)
	case requestInitiator:
		r.Initiator = layout.InitiatorID(v)
	case requestAccessGeneration:
		r.AccessGeneration = layout.AccessGeneration(v)
	case requestSeq:
		r.Seq = layout.Seq(v)
	case requestLowWater:
		r.LowWater = layout.Seq(v)
	}
}

// RequestsMax bounds the requests of a batch.
const RequestsMax = 8192

// ErrRequests means that a batch has more than RequestsMax requests.
var ErrRequests = fmt.Errorf("more than %d requests in a batch", RequestsMax)

// Requests is a received batch. It can be reused for the next one.
type Requests struct {
	Version uint32
	// List aliases the receive buffer and the batch's own memory.
	List []Request
	// Timings has the latencies of earlier requests, in the batch's own memory.
	Timings []Timing
	crcs    []uint32
}

// Parse parses a batch. The result aliases b.
func (t *Requests) Parse(b []byte) error {
	t.Reset()
	var f protofield.Field
	for len(b) > 0 {
		var err error
		if b, err = f.Next(b); err != nil {
			return err
		}
		switch {
		case f.Is(batchVersion, protowire.VarintType):
			t.Version = uint32(f.Number)
		case f.Is(batchTimings, protowire.BytesType):
			t.Timings = parseTimings(t.Timings, f.Bytes)
		case f.Is(batchList, protowire.BytesType):
			if len(t.List) == RequestsMax {
				return ErrRequests
			}
			t.List = append(t.List, Request{})
			if t.crcs, err = t.List[len(t.List)-1].parse(f.Bytes, t.crcs); err != nil {
				return err
			}
		}
	}
	return nil
}

// Reset empties the batch and keeps its memory, except for an unusually large checksum buffer.
func (t *Requests) Reset() {
	clear(t.List)
	*t = Requests{List: t.List[:0], Timings: t.Timings[:0], crcs: reuse(t.crcs)}
}
