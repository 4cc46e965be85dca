package chunkwire

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/protofield"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// Status is the outcome of a request.
type Status int32

// The outcomes; chunk.proto documents them.
const (
	OK Status = iota + 1
	NotLeader
	NoSuchCopyset
	StaleFence
	StaleAccess
	Miscompare
	NoSpace
	Checksum
	Busy
	Forgotten
	Invalid
	NotReady
	BadVersion
	IO
	StaleCut
	Sealed
	Unfilled
)

// Result is the part of a response that does not alias the receive buffer.
type Result struct {
	Status           Status
	Leader           layout.ChunkserverID
	Fence            layout.Fence
	AccessGeneration layout.AccessGeneration
	// Offset is where a compare found the first different byte.
	Offset uint32
	// Message is valid UTF-8.
	Message string
	Runs    []layout.Run
	// Cut is the highest write barrier number used so far, or the number of a fill.
	Cut uint64
	// Shared reports that the chunkserver is serving several volumes.
	Shared bool
}

// Response is the response to a Request.
type Response struct {
	ID uint64
	Result
	// Data must not change until the frame has been sent. In a parsed response it aliases the receive buffer.
	Data []byte
	// CRCs are the CRC32C of each whole block of Data. Parsed ones are borrowed until the next response.
	CRCs []uint32
}

// Fields of Response.
const (
	responseID               = 1
	responseStatus           = 2
	responseData             = 3
	responseCRCs             = 4
	responseLeader           = 5
	responseFence            = 6
	responseAccessGeneration = 7
	responseOffset           = 8
	responseMessage          = 9
	responseRuns             = 10
	responseCut              = 11
	responseShared           = 12
)

// LendMin is the minimum size, in bytes, at which a response's data is sent without copying. Smaller data is cheaper to
// copy.
const LendMin = 16 << 10

// Size returns the length of the response's content, in bytes.
func (p *Response) Size() int {
	n := protofield.SizeVarint(p.ID) + protofield.SizeVarint(uint64(p.Status)) + protofield.SizeVarint(uint64(p.Leader)) +
		protofield.SizeVarint(uint64(p.AccessGeneration)) + protofield.SizeVarint(uint64(p.Offset)) + protofield.SizeVarint(p.Cut) +
		protofield.SizeVarint(protowire.EncodeBool(p.Shared))
	if len(p.Data) > 0 {
		n += protofield.SizeBytes(len(p.Data))
	}
	if len(p.CRCs) > 0 {
		n += protofield.SizeBytes(4 * len(p.CRCs))
	}
	if p.Fence != (layout.Fence{}) {
		n += protofield.SizeBytes(sizeFence(p.Fence))
	}
	if p.Message != "" {
		n += protofield.SizeBytes(len(p.Message))
	}
	for i := range p.Runs {
		n += protofield.SizeBytes(sizeRun(&p.Runs[i]))
	}
	return n
}

// AppendTo appends the response to a batch. Long data is lent to the frame.
func (p *Response) AppendTo(f *stream.Frame) {
	b := protofield.AppendPrefix(f.Buf, batchList, p.Size())
	b = protofield.AppendVarint(b, responseID, p.ID)
	b = protofield.AppendVarint(b, responseStatus, uint64(p.Status))
	if len(p.Data) > 0 {
		b = protofield.AppendPrefix(b, responseData, len(p.Data))
		if len(p.Data) < LendMin {
			b = append(b, p.Data...)
		} else {
			f.Buf = b
			f.Lend(p.Data)
			if len(p.Data) == len(p.CRCs)*layout.BlockSize { // the client verifies them
				f.Except(len(p.Data))
			}
		}
	}
	b = protofield.AppendFixed32s(b, responseCRCs, p.CRCs)
	b = protofield.AppendVarint(b, responseLeader, uint64(p.Leader))
	if p.Fence != (layout.Fence{}) {
		b = appendFence(b, responseFence, p.Fence)
	}
	b = protofield.AppendVarint(b, responseAccessGeneration, uint64(p.AccessGeneration))
	b = protofield.AppendVarint(b, responseOffset, uint64(p.Offset))
	if p.Message != "" {
		b = append(protofield.AppendPrefix(b, responseMessage, len(p.Message)), p.Message...)
	}
	for i := range p.Runs {
		b = appendRun(b, &p.Runs[i])
	}
	b = protofield.AppendVarint(b, responseCut, p.Cut)
	f.Buf = protofield.AppendVarint(b, responseShared, protowire.EncodeBool(p.Shared))
}

// parse parses a response into p, reusing only its checksum buffer.
func (p *Response) parse(b []byte) error {
	*p = Response{CRCs: reuse(p.CRCs)}
	var message []byte
	var f protofield.Field
	for len(b) > 0 {
		var err error
		if b, err = f.Next(b); err != nil {
			return err
		}
		switch {
		case f.Type == protowire.VarintType:
			p.number(f.Num, f.Number)
		case f.Is(responseData, protowire.BytesType):
			p.Data = f.Bytes
		case f.Num == responseCRCs:
			p.CRCs, err = appendCRCs(p.CRCs, &f)
		case f.Is(responseFence, protowire.BytesType):
			err = parseFence(&p.Fence, f.Bytes)
		case f.Is(responseMessage, protowire.BytesType):
			message = f.Bytes
		case f.Is(responseRuns, protowire.BytesType):
			p.Runs, err = parseRun(p.Runs, f.Bytes)
		}
		if err != nil {
			return err
		}
	}
	if len(message) > 0 {
		p.Message = strings.ToValidUTF8(string(message), "\uFFFD")
	}
	return nil
}

func (p *Response) number(num protowire.Number, v uint64) {
	switch num {
	case responseID:
		p.ID = v
	case responseStatus:
		p.Status = Status(int32(v))
	case responseLeader:
		p.Leader = layout.ChunkserverID(v)
	case responseAccessGeneration:
		p.AccessGeneration = layout.AccessGeneration(v)
	case responseOffset:
		p.Offset = uint32(v)
	case responseCut:
		p.Cut = v
	case responseShared:
		p.Shared = v != 0
	}
}

// Responses parses received batches.
type Responses struct {
	// Take is called for each response, which is valid only until Take returns.
	Take func(p *Response)
	one  Response
}

// Parse parses a batch. If a response is malformed, those before it have already been passed to Take.
func (t *Responses) Parse(b []byte) error {
	defer func() { t.one = Response{CRCs: t.one.CRCs} }() // drop all references to b
	var f protofield.Field
	for len(b) > 0 {
		var err error
		if b, err = f.Next(b); err != nil {
			return err
		}
		if !f.Is(batchList, protowire.BytesType) {
			continue
		}
		if err := t.one.parse(f.Bytes); err != nil {
			return err
		}
		t.Take(&t.one)
	}
	return nil
}

// Fields of Run.
const (
	runOffset    = 1
	runLength    = 2
	runAllocated = 3
)

// runsMax bounds the runs of one response: the blocks of the largest chunk.
const runsMax = 1 << 18

func sizeRun(r *layout.Run) int {
	return protofield.SizeVarint(uint64(r.Offset)) + protofield.SizeVarint(uint64(r.Length)) + protofield.SizeVarint(protowire.EncodeBool(r.Allocated))
}

// appendRun appends a run as a field of Response.
func appendRun(b []byte, r *layout.Run) []byte {
	b = protofield.AppendPrefix(b, responseRuns, sizeRun(r))
	b = protofield.AppendVarint(b, runOffset, uint64(r.Offset))
	b = protofield.AppendVarint(b, runLength, uint64(r.Length))
	return protofield.AppendVarint(b, runAllocated, protowire.EncodeBool(r.Allocated))
}

// parseRun appends the run in b to runs.
func parseRun(runs []layout.Run, b []byte) ([]layout.Run, error) {
	if len(runs) == runsMax {
		return runs, fmt.Errorf("more than %d runs", runsMax)
	}
	var f protofield.Field
	var r layout.Run
	for len(b) > 0 {
		var err error
		if b, err = f.Next(b); err != nil {
			return runs, err
		}
		switch {
		case f.Is(runOffset, protowire.VarintType):
			r.Offset = uint32(f.Number)
		case f.Is(runLength, protowire.VarintType):
			r.Length = uint32(f.Number)
		case f.Is(runAllocated, protowire.VarintType):
			r.Allocated = f.Number != 0
		}
	}
	return append(runs, r), nil
}
