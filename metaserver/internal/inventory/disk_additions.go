package inventory

import (
	"cmp"
	"maps"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

const (
	// additionsMax bounds the additions in memory.
	additionsMax = 256
	// additionLife is how long an addition outlasts its caller's last call and its agent's last work on it. A machine that
	// comes back later is not ordered to format anything.
	additionLife = time.Minute
)

// Addition is a drive that a disk agent should add.
type Addition struct {
	// Request is as the administrator has sent it.
	Request *metav1.AddDiskRequest
	// Machine is the id of the machine, and Pool the name of the pool.
	Machine, Pool string
	// Status is nil until the agent has taken the order. Since is when its state last changed.
	Status *metav1.DiskOrderStatus
	Since  time.Time
	// Finished means that the disk has served, and the removal of the replaced one was started or refused. Refusal is the reason.
	Finished bool
	Refusal  string
}

type addition struct {
	Addition
	used time.Time
}

// ended reports whether the agent has nothing more to do.
func (a *addition) ended() bool {
	return a.Status.GetState() == apistate.OrderDone || a.Status.GetState() == apistate.OrderFailed
}

// Addition returns the addition with an id, and keeps it from expiring.
func (d *Disks) Addition(id string) (Addition, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.expireLocked()
	a := d.mu.additions[id]
	if a == nil {
		return Addition{}, false
	}
	a.used = d.v.o.Now()
	return a.Addition, true
}

// Add begins an addition, unless there is one with its id.
func (d *Disks) Add(a Addition) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.expireLocked()
	switch id := a.Request.GetId(); {
	case d.mu.additions[id] != nil:
	case len(d.mu.additions) >= additionsMax:
		return apierr.New(apierr.Exhausted, "too many disks are being added: try again in a minute")
	default:
		a.Since = d.v.o.Now()
		d.mu.additions[id] = &addition{a, a.Since}
	}
	return nil
}

// Finish sets the fields Finished and Refusal of an addition.
func (d *Disks) Finish(id, refusal string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a := d.mu.additions[id]; a != nil {
		a.Finished = true
		a.Refusal = refusal
	}
}

// Abandon forgets an addition, so that its agent does not get the order any more.
func (d *Disks) Abandon(id string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.mu.additions, id)
}

// Additions returns the orders for the agent of the machine with an id, and the additions that it has done but that are
// not finished.
func (d *Disks) Additions(machine string) (orders []*metav1.DiskOrder, done []Addition) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.expireLocked()
	for id, a := range d.mu.additions {
		switch {
		case a.Machine != machine || a.Finished:
		case !a.ended():
			orders = append(orders, &metav1.DiskOrder{Id: id, Serial: a.Request.GetSerial(), Pool: a.Pool, UnknownData: a.Request.GetErase()})
		case a.Status.GetState() == apistate.OrderDone:
			done = append(done, a.Addition)
		}
	}
	slices.SortFunc(orders, func(a, b *metav1.DiskOrder) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return orders, done
}

// takeStatesLocked updates the additions of a machine from its report.
func (d *Disks) takeStatesLocked(machine string, r *DiskReport) {
	d.expireLocked()
	for _, status := range r.GetAdditions() {
		a := d.mu.additions[status.GetId()]
		if a == nil || a.Machine != machine || a.ended() {
			continue
		}
		if status.GetState() != a.Status.GetState() {
			a.Since = r.at
		}
		a.Status = status
		a.used = r.at
	}
}

func (d *Disks) expireLocked() {
	now := d.v.o.Now()
	maps.DeleteFunc(d.mu.additions, func(_ string, a *addition) bool { return now.Sub(a.used) > additionLife })
}
