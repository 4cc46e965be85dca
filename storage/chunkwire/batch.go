package chunkwire

import (
	"encoding/binary"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/protofield"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// Version is the version of api/chunk/v1 that this package implements.
const Version = 1

// Fields of Requests and of Responses.
const (
	batchVersion = 1
	batchList    = 2
)

// Begin starts a batch in an empty frame. Request.AppendTo and Response.AppendTo add to it.
func Begin(f *stream.Frame) { f.Buf = protofield.AppendVarint(f.Buf, batchVersion, Version) }

// Fields of Fence.
const (
	fenceEpoch      = 1
	fenceGeneration = 2
)

// sizeFence returns the length of a fence's content, in bytes.
func sizeFence(f layout.Fence) int {
	return protofield.SizeVarint(uint64(f.Epoch)) + protofield.SizeVarint(uint64(f.Generation))
}

// appendFence appends a fence as field num.
func appendFence(b []byte, num protowire.Number, f layout.Fence) []byte {
	b = protofield.AppendPrefix(b, num, sizeFence(f))
	b = protofield.AppendVarint(b, fenceEpoch, uint64(f.Epoch))
	return protofield.AppendVarint(b, fenceGeneration, uint64(f.Generation))
}

// parseFence sets the fields of to that are in b.
func parseFence(to *layout.Fence, b []byte) error {
	var f protofield.Field
	for len(b) > 0 {
		var err error
		if b, err = f.Next(b); err != nil {
			return err
		}
		switch {
		case f.Is(fenceEpoch, protowire.VarintType):
			to.Epoch = layout.Epoch(f.Number)
		case f.Is(fenceGeneration, protowire.VarintType):
			to.Generation = layout.Generation(f.Number)
		}
	}
	return nil
}

// appendCRCs appends the checksums in a field, which protobuf allows to be packed or not.
func appendCRCs(crcs []uint32, f *protofield.Field) ([]uint32, error) {
	switch f.Type {
	case protowire.BytesType:
		if len(f.Bytes)%4 != 0 {
			return crcs, fmt.Errorf("%d bytes of checksums", len(f.Bytes))
		}
		for p := f.Bytes; len(p) > 0; p = p[4:] {
			crcs = append(crcs, binary.LittleEndian.Uint32(p))
		}
	case protowire.Fixed32Type:
		crcs = append(crcs, uint32(f.Number))
	}
	return crcs, nil
}

// keepCRCs is how many checksums a batch keeps space for.
const keepCRCs = 16 << 10

// reuse returns crcs emptied for reuse, or nil if it is unusually large.
func reuse(crcs []uint32) []uint32 {
	if cap(crcs) > keepCRCs {
		return nil
	}
	return crcs[:0]
}
