package chunkserver

import (
	"context"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/fsck"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// FsckReport is the result of Fsck.
type FsckReport = fsck.Report

// Fsck checks the data directory of a stopped chunkserver without modifying it. If data is set, it also reads every
// block. progress, if not nil, receives the bytes read so far and the total. An error means that the check could not be
// run.
func Fsck(ctx context.Context, dir string, data bool, progress func(done, total int64)) (*FsckReport, error) {
	return fsck.Run(ctx, dir, fsck.Options{FS: vfs.OS(), Data: data, Progress: progress})
}
