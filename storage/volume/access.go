package volume

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkstatus"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// accessChecker is the initiator id under which all clients check access generations, always with epoch 1. No host
	// gets it, so a check moves no path.
	accessChecker = layout.FirstBulkInitiator - 1
	// confirmStagger is how long ConfirmAccess waits for a copyset before it also asks the next one.
	confirmStagger = 100 * time.Millisecond
	// confirmCopysetsMax limits the copysets that ConfirmAccess asks.
	confirmCopysetsMax = 16
	// enforceAtOnce limits the requests of EnforceAccess in flight.
	enforceAtOnce = 64
)

// ConfirmAccess returns nil if, at some time during the call, a copyset of the volume's current copy had no higher access
// generation than access. It returns ErrAccessChanged if a copyset has a higher one. It needs no metaserver.
//
// It asks only copysets of the first range, because every placement of a copy has those, even in restored metadata.
func (c *Client) ConfirmAccess(ctx context.Context, m *layout.Map, access layout.AccessGeneration) error {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	copysets := m.Ranges[0].Copysets
	copysets = copysets[:min(len(copysets), confirmCopysetsMax)]
	results := make(chan error, len(copysets))
	for _, id := range copysets {
		asking.Go(func() { results <- c.checkAccess(ctx, m, id, access) })
		select {
		case err := <-results:
			return err
		case <-time.After(confirmStagger):
		}
	}
	return <-results
}

// EnforceAccess is ConfirmAccess for all copysets of the volume. When it returns nil, they all reject lower generations.
func (c *Client) EnforceAccess(ctx context.Context, m *layout.Map, access layout.AccessGeneration) error {
	asking, ctx := errgroup.WithContext(ctx)
	asking.SetLimit(enforceAtOnce)
	for _, id := range m.Copysets() {
		asking.Go(func() error { return c.checkAccess(ctx, m, id, access) })
	}
	return asking.Wait()
}

// checkAccess asks a copyset for the allocation of a chunk that does not exist. Like any read, only a current leader
// serves that. It raises a lower generation, and waits while the copy is sealed. chunkwire.RaiseAccess would need a
// write to disk each time, and would also succeed in a copy that the volume has left.
func (c *Client) checkAccess(ctx context.Context, m *layout.Map, id layout.CopysetID, access layout.AccessGeneration) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	var a chunkclient.Attempt
	c.doer.Begin(&a, &chunkwire.Request{
		Op: chunkwire.Allocation, Copyset: id, Chunk: layout.ChunkID{Volume: m.CopyID(), Index: math.MaxUint32}, Length: layout.BlockSize,
		Initiator: accessChecker, Fence: layout.Fence{Epoch: 1}, AccessGeneration: access,
	}, nil)
	resp, err := a.End(ctx, nil, nil)
	switch {
	case err != nil:
		return err
	case resp.Status == chunkwire.StaleAccess:
		return ErrAccessChanged
	case resp.Status != chunkwire.OK:
		return fmt.Errorf("volume: %w", chunkstatus.Error(id, &resp))
	}
	return nil
}
