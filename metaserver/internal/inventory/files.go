package inventory

import (
	"context"
	"maps"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
)

const (
	// transfersMax bounds the requests for files, and filesMax the bytes of each.
	transfersMax = 64
	filesMax     = 3<<20 + 64<<10
	// transferLife is how long a request outlasts its caller's last call.
	transferLife = 10 * time.Second
)

// transfers passes the files of daemons from supervisors to administrators. It stores nothing.
type transfers struct {
	sync.Mutex
	all map[transferKey]*transfer
}

type transferKey struct{ machine, id string }

type transfer struct {
	daemon string
	asked  time.Time
	// files is set before arrived is closed.
	files   *metav1.DaemonFiles
	arrived chan struct{}
}

// Collect asks a machine for the files of a daemon. It returns nil if they have not arrived when ctx is done.
func (v *Inventory) Collect(ctx context.Context, m *auth.Machine, id, daemon string) (*metav1.DaemonFiles, error) {
	v.mu.RLock()
	s := v.mu.supervisors[m.ID]
	v.mu.RUnlock()
	switch now := v.o.Now(); {
	case id == "" || len(id) > idMax || len(daemon) > wordMax:
		return nil, apierr.New(apierr.Invalid, "the id must have 1 to %d bytes, and the daemon's name at most %d", idMax, wordMax)
	case s == nil && now.Sub(v.began) > reportLife, s != nil && now.Sub(s.At) > reportLife:
		return nil, apierr.New(apierr.Precondition, "the service of machine %s does not report: run ashlar cluster report on that machine", m.Name)
	}
	key := transferKey{m.ID, id}
	t, err := v.transfers.open(key, daemon, v.o.Now())
	if err != nil {
		return nil, err
	}
	select {
	case <-ctx.Done():
		return nil, nil
	case <-t.arrived:
	}
	v.transfers.Lock()
	defer v.transfers.Unlock()
	delete(v.transfers.all, key)
	return t.files, nil
}

func (ts *transfers) open(key transferKey, daemon string, now time.Time) (*transfer, error) {
	ts.Lock()
	defer ts.Unlock()
	ts.expire(now)
	if ts.all == nil {
		ts.all = map[transferKey]*transfer{}
	}
	if ts.all[key] == nil {
		if len(ts.all) >= transfersMax {
			return nil, apierr.New(apierr.Exhausted, "too many reports are being collected: try again in a minute")
		}
		ts.all[key] = &transfer{daemon: daemon, arrived: make(chan struct{})}
	}
	ts.all[key].asked = now
	return ts.all[key], nil
}

func (ts *transfers) expire(now time.Time) {
	maps.DeleteFunc(ts.all, func(_ transferKey, t *transfer) bool { return now.Sub(t.asked) > transferLife })
}

// Wanted returns the files that the machine with an id should send.
func (v *Inventory) Wanted(machine string) (wanted []*metav1.WantedFiles) {
	v.transfers.Lock()
	defer v.transfers.Unlock()
	v.transfers.expire(v.o.Now())
	for key, t := range v.transfers.all {
		if key.machine == machine && t.files == nil {
			wanted = append(wanted, &metav1.WantedFiles{Id: key.id, Daemon: t.daemon})
		}
	}
	return wanted
}

// Deliver takes the files of the machine with an id. It discards those that nobody has asked that machine for.
func (v *Inventory) Deliver(machine string, r *metav1.SendFilesRequest) error {
	if r.GetFiles() == nil || proto.Size(r) > filesMax {
		return apierr.New(apierr.Invalid, "the request must have files, of at most %d bytes", filesMax)
	}
	v.transfers.Lock()
	defer v.transfers.Unlock()
	if t := v.transfers.all[transferKey{machine, r.GetId()}]; t != nil && t.files == nil {
		t.files = r.GetFiles()
		close(t.arrived)
	}
	return nil
}
