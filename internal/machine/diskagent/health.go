package diskagent

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/smart"
)

// healthEvery is the interval at which a drive is asked for its health.
const healthEvery = 10 * time.Minute

// health reads the health of drives, one at a time.
type health struct {
	read func(ctx context.Context, device string) *metav1.DriveHealth

	mu struct {
		sync.Mutex
		drives map[blockdev.Drive]reading
	}
}

// reading is zero for a drive that was not asked yet.
type reading struct {
	result *metav1.DriveHealth
	at     time.Time
}

func newHealth() *health { return &health{read: smart.Read} }

// follow replaces the drives to ask.
func (h *health) follow(drives []blockdev.Drive) {
	h.mu.Lock()
	defer h.mu.Unlock()
	next := map[blockdev.Drive]reading{}
	for _, d := range drives {
		next[d] = h.mu.drives[d]
	}
	h.mu.drives = next
}

// results returns the last reading of each drive. The caller must not modify them.
func (h *health) results() (all []*metav1.DriveHealth) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.mu.drives {
		if r.result != nil {
			all = append(all, r.result)
		}
	}
	slices.SortFunc(all, func(a, b *metav1.DriveHealth) int { return cmp.Compare(a.GetDevice(), b.GetDevice()) })
	return all
}

func (h *health) run(ctx context.Context) {
	for wait.Sleep(ctx, passEvery) == nil {
		h.mu.Lock()
		drives := maps.Clone(h.mu.drives)
		h.mu.Unlock()
		for d, last := range drives {
			if time.Since(last.at) >= healthEvery {
				h.store(d, h.read(ctx, d.Device))
			}
		}
	}
}

// store keeps a reading. A drive that has stopped answering is no better than it was, so its alarm stays.
func (h *health) store(d blockdev.Drive, result *metav1.DriveHealth) {
	result.Device = d.Device
	result.Model = cmp.Or(result.GetModel(), d.Model)
	result.Serial = cmp.Or(result.GetSerial(), d.Serial)
	h.mu.Lock()
	defer h.mu.Unlock()
	last, followed := h.mu.drives[d]
	if !followed {
		return
	}
	bad := last.result.GetState() == apistate.DriveWorn || last.result.GetState() == apistate.DriveFailing
	if bad && result.GetState() == apistate.DriveUnknown {
		result = last.result
	}
	h.mu.drives[d] = reading{result: result, at: time.Now()}
}
