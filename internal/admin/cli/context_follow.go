package cli

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/contexts"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// contextSaveEvery is how often a command that keeps running stores what it has learned about its cluster.
const contextSaveEvery = 2 * time.Second

// followContext keeps the caller's context current, if it has one, until the returned function is called. That function
// stores the last changes, and returns an error if a new certificate authority could not be stored.
func (w *caller) followContext(ctx context.Context, client *metaclient.Client) (stop func() error) {
	if w.token == nil {
		return func() error { return nil }
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(contextSaveEvery):
				_ = w.saveContext(client) // the last attempt reports it
			}
		}
	})
	return func() error {
		cancel()
		wg.Wait()
		return w.saveContext(client)
	}
}

// saveContext stores the cluster's metaservers in the context, and its new certificate authority after a rotation, which
// invalidates the old one. A context that cannot be written still works with its old addresses, so that is no error.
func (w *caller) saveContext(client *metaclient.Client) error {
	listed := client.Listed()
	met := w.id.Met()
	rotated := met != nil && *met != w.token.Authority
	if !rotated && (len(listed) == 0 || slices.Equal(listed, w.listed)) {
		return nil
	}
	err := contexts.Update(func(f *contexts.File) error {
		if f.Contexts[w.context].Token == w.token.Secret {
			f.Learn(w.context, listed, met)
		}
		return nil
	})
	w.listed = listed
	if !rotated {
		return nil
	}
	if err == nil {
		w.token.Authority = *met
	}
	return err
}
