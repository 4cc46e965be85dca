package volumes

import (
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/storage/volume"
)

// A gateway is outdated if the copysets have an access generation that it cannot get from a metaserver. It cannot serve
// that volume then, but other gateways probably can.

// Outdated reports whether the gateway is outdated, and whether commands are waiting for that reason.
func (bs *backends) Outdated() (outdated, waiting bool) {
	r := bs.reserver
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.mu.outdatedAt.IsZero(), time.Since(r.mu.outdatedAt) < 2*refreshTimeout
}

// setOutdated records that a refresh for a rejected command has failed. exported is from nextExports, before that refresh.
func (r *reserver) setOutdated(exported <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.exported == exported {
		r.mu.outdatedAt = time.Now()
	}
}

// storeError is backendError for a host's command.
func (b *volumeBackend) storeError(err error, off int64) error {
	if errors.Is(err, volume.ErrAccessChanged) {
		b.rejected.Store(true)
	}
	return backendError(err, off)
}
