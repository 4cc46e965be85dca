package adminapi

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// errTooLarge is the HTTP status 413, which the console itself never sends.
var errTooLarge = status.Error(codes.ResourceExhausted,
	"a proxy in front of the console refuses the request as too large: raise its limit (client_max_body_size in nginx)")

// writeImport sends q, in parts if a proxy refuses its size. The parts have no request name, because writing the same
// blocks again is harmless.
func (c *client) writeImport(ctx context.Context, name string, q *metav1.WriteImportRequest, reply any) error {
	blocks := blocksOf(q)
	if refused := c.refusedBlocks.Load(); refused == 0 || int64(blocks) < refused {
		err := c.post(ctx, metav1.Admin_WriteImport_FullMethodName, name, q, reply)
		if !errors.Is(err, errTooLarge) || blocks < 2 {
			return err
		}
		c.refusedBlocks.Store(int64(blocks))
	}
	head, tail := splitImport(q, blocks/2)
	if err := c.writeImport(ctx, "", head, reply); err != nil {
		return err
	}
	return c.writeImport(ctx, "", tail, reply)
}

// blocksOf returns the number of blocks in q, or 0 if its data and checksums do not match up.
func blocksOf(q *metav1.WriteImportRequest) int {
	blocks := 0
	for _, p := range q.GetPieces() {
		if len(p.GetData()) != len(p.GetCrcs())*layout.BlockSize {
			return 0
		}
		blocks += len(p.GetCrcs())
	}
	return blocks
}

// splitImport returns the first blocks of q, and the rest. Both borrow the data of q.
func splitImport(q *metav1.WriteImportRequest, blocks int) (head, tail *metav1.WriteImportRequest) {
	head = &metav1.WriteImportRequest{VolumeId: q.GetVolumeId()}
	tail = &metav1.WriteImportRequest{VolumeId: q.GetVolumeId()}
	for _, p := range q.GetPieces() {
		n := min(blocks, len(p.GetCrcs()))
		at := n * layout.BlockSize
		if n > 0 {
			head.Pieces = append(head.Pieces, &metav1.ImportPiece{Offset: p.GetOffset(), Data: p.GetData()[:at], Crcs: p.GetCrcs()[:n]})
		}
		if n < len(p.GetCrcs()) {
			tail.Pieces = append(tail.Pieces, &metav1.ImportPiece{Offset: p.GetOffset() + uint64(at), Data: p.GetData()[at:], Crcs: p.GetCrcs()[n:]})
		}
		blocks -= n
	}
	return head, tail
}
