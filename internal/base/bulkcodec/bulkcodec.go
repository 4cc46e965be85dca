// Package bulkcodec is a gRPC codec for protobuf messages whose field 1 holds megabytes of data. It sends that field
// without a copy, and receives it into the caller's buffer. The encoding is the usual one, so the other end may use any
// protobuf codec that writes field 1 first.
package bulkcodec

import (
	"encoding/binary"
	"fmt"
	"io"

	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

const (
	// dataTag is the first byte of field 1.
	dataTag = 1<<3 | byte(protowire.BytesType)
	// restMax bounds the rest of a received message, in bytes.
	restMax = 64 << 10
)

// Out is a message to send.
type Out struct {
	// Data is field 1. gRPC frees the buffers once it has sent them, which may be after the call has returned.
	Data mem.BufferSlice
	// Rest has the other fields. It may be nil.
	Rest proto.Message
}

// In is a message to receive.
type In struct {
	// Data receives field 1, and is cut to its length. Longer data is an error.
	Data []byte
	// Rest receives the other fields.
	Rest proto.Message
}

// Codec encodes *Out, decodes *In, and also handles small protobuf messages.
type Codec struct{}

// Name implements encoding.CodecV2.
func (Codec) Name() string { return protocodec.Name }

// Marshal implements encoding.CodecV2.
func (Codec) Marshal(v any) (mem.BufferSlice, error) {
	m, ok := v.(*Out)
	if !ok {
		return encoding.GetCodecV2(protocodec.Name).Marshal(v)
	}
	rest, err := proto.Marshal(m.Rest)
	if err != nil {
		return nil, err
	}
	head := mem.SliceBuffer(protowire.AppendVarint([]byte{dataTag}, uint64(m.Data.Len())))
	return append(append(mem.BufferSlice{head}, m.Data...), mem.SliceBuffer(rest)), nil
}

// Unmarshal implements encoding.CodecV2.
func (Codec) Unmarshal(data mem.BufferSlice, v any) error {
	r := data.Reader()
	defer r.Close() //nolint:errcheck // it only releases buffers
	if m, ok := v.(*In); ok {
		var first [1]byte
		if data.CopyTo(first[:]) == 0 || first[0] != dataTag {
			m.Data = m.Data[:0]
		} else if err := m.readData(r); err != nil {
			return err
		}
		v = m.Rest
	}
	if r.Remaining() > restMax {
		return fmt.Errorf("the message has %d bytes after its data, but at most %d are expected", r.Remaining(), restMax)
	}
	rest := make([]byte, r.Remaining())
	if _, err := io.ReadFull(r, rest); err != nil {
		return err
	}
	return proto.Unmarshal(rest, v.(proto.Message))
}

// readData reads field 1.
func (m *In) readData(r *mem.Reader) error {
	_, _ = r.ReadByte() // the caller has seen the tag
	n, err := binary.ReadUvarint(r)
	if err != nil {
		return err
	}
	if n > uint64(len(m.Data)) {
		return fmt.Errorf("the message has %d bytes of data, but at most %d are expected", n, len(m.Data))
	}
	m.Data = m.Data[:n]
	_, err = io.ReadFull(r, m.Data)
	return err
}
