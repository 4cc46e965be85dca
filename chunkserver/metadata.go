package chunkserver

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/recordcopy"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// recordLimits limit the metadata copies in DIR/records.
var recordLimits = recordcopy.Limits{Hours: 24, Days: 30, Bytes: 256 << 20}

// recordsPause is the delay before a failed copy is retried.
const recordsPause = time.Minute

// metadataCopier keeps copies of the cluster's metadata, from which an administrator can recover if etcd is lost.
type metadataCopier struct {
	dir  *recordcopy.Dir
	log  *zap.Logger
	news chan recordcopy.Content
}

// newMetadataCopier returns nil if the directory cannot be read. The chunkserver then runs without copies.
func newMetadataCopier(fs vfs.FS, dir string, log *zap.Logger) *metadataCopier {
	d, err := recordcopy.Open(fs, dir+"/records", recordLimits)
	if err != nil {
		log.Warn("cannot keep copies of the cluster's metadata", zap.Error(err))
		return nil
	}
	return &metadataCopier{dir: d, log: log, news: make(chan recordcopy.Content, 1)}
}

// notify announces the latest metadata. It does not block: an announcement dropped during a fetch is repeated by the
// next heartbeat.
func (r *metadataCopier) notify(c recordcopy.Content) {
	select {
	case r.news <- c:
	default:
	}
}

// run fetches new metadata until ctx is done.
func (r *metadataCopier) run(ctx context.Context, meta *metaclient.Client) {
	newest, _, _ := r.dir.Newest()
	for have := newest.Content; ; {
		var c recordcopy.Content
		select {
		case <-ctx.Done():
			return
		case c = <-r.news:
		}
		if c == have {
			continue
		}
		_, err := meta.FetchRecords(ctx, r.dir)
		if err == nil {
			have = c
			continue
		}
		if ctx.Err() == nil {
			r.log.Warn("cannot copy the cluster's metadata; retrying", zap.Error(err))
		}
		if wait.Sleep(ctx, recordsPause) != nil {
			return
		}
	}
}
