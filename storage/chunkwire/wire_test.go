package chunkwire

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/protofield"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// populate sets every field of m, and of the messages in it, to a value that no other field has.
func populate(m protoreflect.Message, next *uint64) {
	value := func(fd protoreflect.FieldDescriptor, v protoreflect.Value) protoreflect.Value {
		*next++
		switch fd.Kind() {
		case protoreflect.MessageKind:
			populate(v.Message(), next)
			return v
		case protoreflect.EnumKind:
			return protoreflect.ValueOfEnum(fd.Enum().Values().Get(fd.Enum().Values().Len() - 1).Number())
		case protoreflect.BoolKind:
			return protoreflect.ValueOfBool(true)
		case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
			return protoreflect.ValueOfUint32(uint32(*next))
		case protoreflect.StringKind:
			return protoreflect.ValueOfString(strings.Repeat("ü", int(*next)))
		case protoreflect.BytesKind:
			return protoreflect.ValueOfBytes(bytes.Repeat([]byte{byte(*next)}, 100))
		}
		return protoreflect.ValueOfUint64(*next << 32)
	}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		fd := fields.Get(i)
		if !fd.IsList() {
			m.Set(fd, value(fd, m.NewField(fd)))
			continue
		}
		list := m.Mutable(fd).List()
		for range 2 {
			list.Append(value(fd, list.NewElement()))
		}
	}
}

// whole returns an encoded batch with every field of every message.
func whole(t testing.TB, m proto.Message) []byte {
	next := uint64(0)
	populate(m.ProtoReflect(), &next)
	v := m.ProtoReflect().Descriptor().Fields().ByName("version")
	m.ProtoReflect().Set(v, protoreflect.ValueOfUint32(Version))
	return encode(t, m)
}

func encode(t testing.TB, m proto.Message) []byte {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func fenceOf(f layout.Fence) *chunkv1.Fence {
	return &chunkv1.Fence{Epoch: uint64(f.Epoch), Generation: uint64(f.Generation)}
}

// plain drops the fields that this release does not know, and makes a fence that is missing an empty one.
func plain[M proto.Message](list []M, fence func(M) **chunkv1.Fence) {
	for _, m := range list {
		m.ProtoReflect().SetUnknown(nil)
		f := fence(m)
		if *f == nil {
			*f = &chunkv1.Fence{}
		}
		(*f).ProtoReflect().SetUnknown(nil)
	}
}

func plainRequests(m *chunkv1.Requests) {
	plain(m.GetRequests(), func(r *chunkv1.Request) **chunkv1.Fence { return &r.Fence })
}

func plainResponses(m *chunkv1.Responses) {
	plain(m.GetResponses(), func(r *chunkv1.Response) **chunkv1.Fence { return &r.Fence })
	for _, p := range m.GetResponses() {
		for _, r := range p.GetRuns() {
			r.ProtoReflect().SetUnknown(nil)
		}
	}
}

func generatedRequest(r *Request) *chunkv1.Request {
	return &chunkv1.Request{
		Id: r.ID, Op: chunkv1.Op(r.Op), Copyset: uint64(r.Copyset), Volume: uint64(r.Chunk.Volume), Chunk: r.Chunk.Index,
		Offset: r.Offset, Length: r.Length, Initiator: uint64(r.Initiator), Fence: fenceOf(r.Fence),
		AccessGeneration: uint64(r.AccessGeneration), Seq: uint64(r.Seq), LowWater: uint64(r.LowWater), Data: r.Data, Crcs: r.CRCs,
	}
}

func generatedResponse(p *Response) *chunkv1.Response {
	out := &chunkv1.Response{
		Id: p.ID, Status: chunkv1.Status(p.Status), Data: bytes.Clone(p.Data), Crcs: slices.Clone(p.CRCs), Leader: uint64(p.Leader),
		Fence: fenceOf(p.Fence), AccessGeneration: uint64(p.AccessGeneration), Offset: p.Offset, Message: p.Message, Cut: p.Cut, Shared: p.Shared,
	}
	for _, r := range p.Runs {
		out.Runs = append(out.Runs, &chunkv1.Run{Offset: r.Offset, Length: r.Length, Allocated: r.Allocated})
	}
	return out
}

// agree tells whether both codecs read an encoding. They have to say the same, except that only the generated code
// refuses a message that is not UTF-8.
func agree(t *testing.T, b []byte, generated, here error) bool {
	t.Helper()
	if generated != nil && strings.Contains(generated.Error(), "UTF-8") {
		return false
	}
	if (here == nil) != (generated == nil) {
		t.Fatalf("%x: error %v, the generated code says %v", b, here, generated)
	}
	return here == nil
}

func sameBatch(t *testing.T, b []byte, got, want proto.Message) {
	t.Helper()
	if !proto.Equal(got, want) {
		t.Fatalf("%x:\ngot  %v\nwant %v", b, got, want)
	}
}

// sameRequests compares both directions with the generated code: b is parsed, and written again.
func sameRequests(t *testing.T, batch *Requests, b []byte) {
	t.Helper()
	want := &chunkv1.Requests{}
	werr := proto.Unmarshal(b, want)
	err := batch.Parse(b)
	if errors.Is(err, ErrRequests) && len(want.GetRequests()) > RequestsMax || !agree(t, b, werr, err) {
		return
	}
	plainRequests(want)
	want.ProtoReflect().SetUnknown(nil)
	want.Timings = want.GetTimings()[:min(len(want.GetTimings())/timingSize, TimingsMax)*timingSize] // the rest is ignored
	got := &chunkv1.Requests{Version: batch.Version}
	f := stream.NewFrame(0)
	Begin(f)
	AppendTimings(f, batch.Timings)
	got.Timings = bytes.Clone(f.Buf[len(f.Buf)-len(batch.Timings)*timingSize:])
	for i := range batch.List {
		r := &batch.List[i]
		got.Requests = append(got.Requests, generatedRequest(r))
		size := r.Size()
		before := f.Len()
		r.AppendTo(f, size)
		if n := f.Len() - before; n > size+RequestOverhead-2 {
			t.Fatalf("%x: %d bytes, %d of content", b, n, size)
		}
	}
	sameBatch(t, b, got, want)
	written := &chunkv1.Requests{}
	if err := proto.Unmarshal(f.Payload(nil), written); err != nil {
		t.Fatalf("%x: the generated code does not read it again: %v", b, err)
	}
	want.Version = Version
	sameBatch(t, b, written, want)
}

// sameResponses is sameRequests for responses.
func sameResponses(t *testing.T, b []byte) {
	t.Helper()
	want := &chunkv1.Responses{}
	werr := proto.Unmarshal(b, want)
	got := &chunkv1.Responses{Version: Version}
	f := stream.NewFrame(0)
	Begin(f)
	own := bytes.Clone(b)
	in := &Responses{Take: func(p *Response) {
		got.Responses = append(got.Responses, generatedResponse(p))
		before := f.Len()
		p.AppendTo(f)
		if n := f.Len() - before; n != protofield.SizeBytes(p.Size()) {
			t.Fatalf("%x: %d bytes, %d of content", b, n, p.Size())
		}
	}}
	err := in.Parse(own)
	payload := f.Payload(nil) // data that was lent lies in own
	for i := range own {
		own[i] ^= 0xff // a result has nothing left in it
	}
	if !agree(t, b, werr, err) {
		return
	}
	plainResponses(want)
	want.ProtoReflect().SetUnknown(nil)
	want.Version = Version
	sameBatch(t, b, got, want)
	written := &chunkv1.Responses{}
	if err := proto.Unmarshal(payload, written); err != nil {
		t.Fatalf("%x: the generated code does not read it again: %v", b, err)
	}
	plainResponses(written)
	sameBatch(t, b, written, want)
}

func sampleRequests() *chunkv1.Requests {
	return &chunkv1.Requests{Version: Version, Requests: []*chunkv1.Request{
		{},
		{Id: 1, Op: chunkv1.Op_OP_READ, Copyset: 1, Length: 4096},
		{
			Id: 1 << 40, Op: chunkv1.Op_OP_WRITE, Copyset: 1 << 60, Volume: 300, Chunk: 1<<32 - 1, Offset: 1<<32 - 512, Length: 127,
			Initiator: 128, Fence: &chunkv1.Fence{Epoch: 1<<64 - 1, Generation: 1}, AccessGeneration: 1 << 63, Seq: 1, LowWater: 16384,
			Data: []byte("data"), Crcs: []uint32{0, 1, 1<<32 - 1},
		},
		{Id: 5, Op: 77, Fence: &chunkv1.Fence{}, Data: []byte{0}, Crcs: []uint32{9}},
	}}
}

func sampleResponses() *chunkv1.Responses {
	return &chunkv1.Responses{Version: Version, Responses: []*chunkv1.Response{
		{},
		{Id: 1, Status: chunkv1.Status_STATUS_OK},
		{Id: 1 << 40, Status: chunkv1.Status_STATUS_OK, Data: []byte("data"), Crcs: []uint32{1, 1<<32 - 1}},
		{
			Id: 300, Status: chunkv1.Status_STATUS_STALE_FENCE, Leader: 7, Fence: &chunkv1.Fence{Epoch: 1 << 63, Generation: 2},
			AccessGeneration: 9, Offset: 1 << 31, Message: "why not: ü",
		},
		{Status: chunkv1.Status_STATUS_IO, Fence: &chunkv1.Fence{}, Runs: []*chunkv1.Run{{}, {Offset: 4096, Length: 1 << 30, Allocated: true}, {Length: 1}}},
	}}
}

// strangeRequests are encodings that the generated code reads but does not write.
func strangeRequests() [][]byte {
	return [][]byte{
		{0x12, 10, 0x75, 1, 0, 0, 0, 0x75, 2, 0, 0, 0},                         // checksums not packed
		{0x12, 17, 0x72, 4, 1, 0, 0, 0, 0x75, 2, 0, 0, 0, 0x72, 4, 3, 0, 0, 0}, // both, and cut
		{0x12, 8, 0x4a, 2, 8, 1, 0x4a, 2, 16, 2},                               // a fence in two parts
		{0x12, 4, 8, 1, 8, 2, 8, 3, 0x1a, 1, 9},                                // the last one counts
		{0x12, 3, 0x72, 1, 0},                                                  // a part of a checksum
		{0x12, 4, 0x0a, 2, 8, 1},                                               // an id with a length
		{0x20, 1, 0x2a, 1, 5, 0x12, 4, 0x78, 1, 0x78, 2},                       // fields that are not known
		{0x12, 4, 0x4a, 2, 0x20, 1},
		append([]byte{0x22, 0xac, 2}, bytes.Repeat([]byte{0xff}, 300)...), // too many timings
	}
}

// strangeResponses are the same for responses.
func strangeResponses() [][]byte {
	return [][]byte{
		{0x12, 10, 0x25, 1, 0, 0, 0, 0x25, 2, 0, 0, 0},                         // checksums not packed
		{0x12, 17, 0x22, 4, 1, 0, 0, 0, 0x25, 2, 0, 0, 0, 0x22, 4, 3, 0, 0, 0}, // both, and cut
		{0x12, 8, 0x32, 2, 8, 1, 0x32, 2, 16, 2},                               // a fence in two parts
		{0x12, 4, 8, 1, 8, 2},                                                  // the last id counts
		{0x12, 3, 0x22, 1, 0},                                                  // a part of a checksum
		{0x12, 2, 0x10, 0x4d},                                                  // a status that is not known
		{0x12, 4, 0x0a, 2, 8, 1},                                               // an id with a length
		{0x10, 1, 0x22, 1, 5, 0x12, 0},                                         // fields that are not known
		{0x12, 5, 0x4a, 3, 0xff, 'a', 0xfe},                                    // a message that is not UTF-8
	}
}

// TestRequests compares every field with the generated code, in both directions, and cuts the encoding at every byte. A
// field that is new in chunk.proto fails here until the codec has it.
func TestRequests(t *testing.T) {
	batch := &Requests{}
	for _, b := range [][]byte{encode(t, sampleRequests()), whole(t, &chunkv1.Requests{})} {
		for n := range len(b) + 1 {
			sameRequests(t, batch, b[:n])
		}
	}
	for _, b := range strangeRequests() {
		sameRequests(t, batch, b)
	}
}

// TestResponses is TestRequests for responses.
func TestResponses(t *testing.T) {
	for _, b := range [][]byte{encode(t, sampleResponses()), whole(t, &chunkv1.Responses{})} {
		for n := range len(b) + 1 {
			sameResponses(t, b[:n])
		}
	}
	for _, b := range strangeResponses() {
		sameResponses(t, b)
	}
}

// TestLongData: the generated code reads data that is lent, and data whose blocks the frame's checksum leaves out.
func TestLongData(t *testing.T) {
	data := bytes.Repeat([]byte("ashlar!!"), (1<<20)/8)
	for _, n := range []int{LendMin - 1, LendMin, exceptMin + 512, len(data)} {
		crcs := layout.AppendCRCs(nil, data[:n], 0)
		b := encode(t, &chunkv1.Requests{Requests: []*chunkv1.Request{{Op: chunkv1.Op_OP_WRITE, Data: data[:n], Crcs: crcs}}})
		sameRequests(t, &Requests{}, b)
		sameResponses(t, encode(t, &chunkv1.Responses{Responses: []*chunkv1.Response{{Data: data[:n], Crcs: crcs}, {Data: data[:n]}}}))
	}
}

func TestRequestsLimits(t *testing.T) {
	batch := &Requests{}
	b := bytes.Repeat([]byte{0x12, 0}, RequestsMax)
	if err := batch.Parse(b); err != nil || len(batch.List) != RequestsMax {
		t.Errorf("%d requests: %v", len(batch.List), err)
	}
	if err := batch.Parse(append(b, 0x12, 0)); !errors.Is(err, ErrRequests) {
		t.Errorf("one more: %v", err)
	}
	many := &chunkv1.Requests{Requests: []*chunkv1.Request{{Crcs: make([]uint32, keepCRCs+1)}}}
	if err := batch.Parse(encode(t, many)); err != nil || len(batch.List[0].CRCs) != keepCRCs+1 {
		t.Errorf("checksums: %v", err)
	}
	batch.Reset()
	if cap(batch.crcs) > keepCRCs {
		t.Errorf("space for %d checksums is kept", cap(batch.crcs))
	}
}

func TestResponsesLimits(t *testing.T) {
	for n, ok := range map[int]bool{runsMax: true, runsMax + 1: false} {
		inner := bytes.Repeat([]byte{0x52, 0}, n)
		in := &Responses{Take: func(p *Response) {
			if len(p.Runs) != n {
				t.Errorf("%d runs of %d", len(p.Runs), n)
			}
		}}
		err := in.Parse(append(protofield.AppendPrefix(nil, batchList, len(inner)), inner...))
		if (err == nil) != ok {
			t.Errorf("%d runs: %v", n, err)
		}
	}
}

func FuzzRequests(f *testing.F) {
	f.Add(encode(f, sampleRequests()))
	f.Add(whole(f, &chunkv1.Requests{}))
	for _, b := range strangeRequests() {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) { sameRequests(t, &Requests{}, b) })
}

func FuzzResponses(f *testing.F) {
	f.Add(encode(f, sampleResponses()))
	f.Add(whole(f, &chunkv1.Responses{}))
	for _, b := range strangeResponses() {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) { sameResponses(t, b) })
}
