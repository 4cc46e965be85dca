package metaserver

import (
	"context"

	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

// termRouter is a Router that sends nothing while its term is paused, because another metaserver may be active then.
type termRouter struct {
	router *chunkclient.Router
	term   *election.Term
}

// Do is Router.Do while the term is valid.
func (r *termRouter) Do(ctx context.Context, q *chunkwire.Request, dst []byte) (result chunkwire.Result, err error) {
	err = r.term.While(ctx, func(ctx context.Context) error {
		result, err = r.router.Do(ctx, q, dst)
		return err
	})
	return result, err
}

// SetDirectory is Router.SetDirectory.
func (r *termRouter) SetDirectory(d chunkclient.Directory) { r.router.SetDirectory(d) }

// Close is Router.Close.
func (r *termRouter) Close() { r.router.Close() }
