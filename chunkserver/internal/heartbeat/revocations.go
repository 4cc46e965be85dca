package heartbeat

import (
	"context"
	"encoding/binary"
	"slices"
	"sync/atomic"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/smallfile"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// revocations keeps the ids of the cluster's revoked credentials for a metaserver whose metadata was restored. The small file
// REVOKED (magic "ashlarrv", version 1) has 8 bytes for each, little endian.
type revocations struct {
	file smallfile.File
	// stored is the content of the file. Reports have only that, so the metaserver repeats a list that was not written.
	stored atomic.Pointer[[]uint64]
	// wanted means that the last response has asked for the list.
	wanted atomic.Bool
}

// open reads the file. An unreadable one counts as empty: other disks have the list too, and I/O does not need it.
func (r *revocations) open(fs vfs.FS, dir string) {
	r.file = smallfile.File{FS: fs, Dir: dir, Name: "REVOKED", Magic: "ashlarrv", Version: 1}
	record, _ := readSmall(&r.file, -1) // nil after an error
	var ids []uint64
	for ; len(record) >= 8; record = record[8:] {
		ids = append(ids, binary.LittleEndian.Uint64(record))
	}
	r.stored.Store(&ids)
}

func (r *revocations) report() *metav1.RevocationsReport {
	return trust.ReportRevocations(*r.stored.Load(), r.wanted.Load())
}

// replace stores a list. Only one goroutine may call it.
func (r *revocations) replace(ids []uint64) error {
	if slices.Equal(ids, *r.stored.Load()) {
		return nil
	}
	var record []byte
	for _, id := range ids {
		record = binary.LittleEndian.AppendUint64(record, id)
	}
	if err := storing("revoked credentials", r.file.Replace(record)); err != nil {
		return err
	}
	r.stored.Store(&ids)
	return nil
}

// exchangeRevocations handles the part of a response that is about revoked credentials. It does not block.
func (b *Beat) exchangeRevocations(r *metav1.ChunkserverHeartbeatReply) {
	b.id.revocations.wanted.Store(r.GetRevocationsWanted())
	if r.GetRevocationsWanted() {
		b.hurry() // users wait for the list
	}
	if list := r.GetRevocations(); list != nil {
		select {
		case b.revoked <- list.GetIds():
		default: // the next response repeats it
		}
	}
}

// storeRevocations writes the lists that responses bring. It has a goroutine of its own, so that a full disk fails no order.
func (b *Beat) storeRevocations(ctx context.Context) {
	failing := false
	for {
		select {
		case <-ctx.Done():
			return
		case ids := <-b.revoked:
			err := b.id.revocations.replace(ids)
			if err != nil && !failing {
				b.cfg.Logger.Warn("cannot store the list of revoked credentials", zap.Error(err))
			}
			failing = err != nil
		}
	}
}
