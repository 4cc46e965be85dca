package replicas

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/base/bulkcodec"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// readMax is the most that one call reads, in bytes.
const readMax = 1 << 20

// LostError means that a read has hit lost blocks. It matches volumeio.ErrLost.
type LostError struct {
	Offset, Length int64
	Copyset        layout.CopysetID
}

func (e *LostError) Error() string {
	return fmt.Sprintf("cannot read %d bytes at offset %d: blocks there were lost in a salvage of copyset %d. See ashlar volume snapshot show", e.Length, e.Offset, e.Copyset)
}

func (e *LostError) Unwrap() error { return volumeio.ErrLost }

// Read fills buffers, which must be Inside the version, with its data and its stored checksums.
func (r *Client) Read(ctx context.Context, v Version, buffers ...Buffer) error {
	var extents []layout.Extent
	var into []Buffer
	for _, b := range buffers {
		for e := range Extents(v.Map, b.Offset, int64(len(b.Data)), readMax) {
			extents, into = append(extents, e), append(into, b)
		}
	}
	return Parallel(ctx, len(extents), func(ctx context.Context, i int) error {
		e := extents[i]
		return r.Step(ctx, e.Copyset, func() error { return r.readExtent(ctx, v, e, into[i].Parts(v.Map, e)) })
	})
}

// readExtent reads an extent into its parts.
func (r *Client) readExtent(ctx context.Context, v Version, e layout.Extent, parts []Buffer) error {
	q := &chunkv1.ReadVersionRequest{
		Copyset: uint64(e.Copyset), Volume: uint64(v.Map.CopyID()), Version: v.Cut, Chunk: e.Chunk.Index, Offset: e.Offset, Length: e.Length, Paced: r.o.Share != nil,
	}
	data := parts[0].Data
	if len(parts) > 1 {
		whole := r.buffers.Get(int(e.Length))
		defer r.buffers.Put(whole)
		data = *whole
	}
	var a chunkv1.ReadVersionReply
	var lost error
	err := r.ask(ctx, e.Copyset, func(ctx context.Context, s *server) error {
		in := &bulkcodec.In{Data: data, Rest: &a}
		switch err := s.conn.Invoke(ctx, chunkv1.Versions_ReadVersion_FullMethodName, q, in, grpc.ForceCodecV2(bulkcodec.Codec{})); {
		case status.Code(err) == codes.FailedPrecondition: // all replicas agree
			lost = &LostError{parts[0].Offset, int64(e.Length), e.Copyset}
		case err != nil:
			return err
		case len(in.Data) != len(data) || layout.VerifyBlocks(data, a.GetCrcs()) >= 0:
			return BadReply("wrong length or checksum (got %d bytes, want %d)", len(in.Data), e.Length)
		}
		return nil
	})
	if err := cmp.Or(lost, err); err != nil {
		return err
	}
	crcs := a.GetCrcs()
	for _, p := range parts {
		crcs = crcs[copy(p.CRCs, crcs):]
		if len(parts) > 1 {
			data = data[copy(p.Data, data):]
		}
	}
	return nil
}
