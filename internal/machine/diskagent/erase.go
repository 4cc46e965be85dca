package diskagent

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

// erasure is the erasure of a drive, from its record in the table until the drive is unplugged or used again.
type erasure struct {
	status *metav1.DriveErasure
	// result delivers the outcome while the state is running, and done has the progress.
	result chan error
	done   atomic.Int64
}

// mayErase reports whether the cluster has allowed erasing a device. known is the chunkserver to which it attributes the device's UUID,
// and use what it has recently said about that one.
func mayErase(e disks.Erasure, known uint64, use *metav1.DiskUse) bool {
	return known == e.Chunkserver && use.GetState() == apistate.UseRemoved && use.GetErase()
}

// advanceErasures starts the erasures of the table that are due, and takes the results of those that have ended.
func (p *pass) advanceErasures(ctx context.Context) {
	for _, e := range p.table.Erasures {
		x := p.erasures[e.Chunkserver]
		if x == nil {
			x = &erasure{status: &metav1.DriveErasure{Disk: e.Chunkserver, State: apistate.ErasureWaiting}}
			p.erasures[e.Chunkserver] = x
		}
		switch x.status.GetState() {
		case apistate.ErasureWaiting:
			p.startErasure(ctx, e, x)
		case apistate.OrderRunning:
			p.finishErasure(e, x)
		case apistate.OrderDone:
			p.forgetErasure(e)
		}
	}
	maps.DeleteFunc(p.erasures, func(id uint64, x *erasure) bool {
		if x.status.GetState() == apistate.OrderDone {
			return p.others[x.status.GetDevice()] == nil
		}
		return !slices.ContainsFunc(p.table.Erasures, func(e disks.Erasure) bool { return e.Chunkserver == id })
	})
}

func (p *pass) startErasure(ctx context.Context, e disks.Erasure, x *erasure) {
	found := p.candidates(e.UUID)
	if len(found) == 0 { // it is still mounted, or has not appeared since the boot
		return
	}
	d := found[0]
	x.status.Device = d.Path
	x.status.Serial = d.Serial
	x.status.TotalBytes = uint64(d.Size)
	known := p.chunkserverOn(d)
	use := p.link.use(known)
	switch {
	case use == nil || p.isOwn(d) || d.scanning != nil:
	case !use.GetErase(): // the removal was canceled, or keeps the data after all
		p.forgetErasure(e)
	case len(found) > 1:
		x.status.Error = found[0].Path + " and " + found[1].Path + " have the same UUID"
	case d.Unusable != "":
		x.status.Error = d.Path + " " + d.Unusable
	case mayErase(e, known, use):
		p.log.Info("erasing the drive of a removed disk", zap.String("disk", d.Path), zap.Uint64("id", e.Chunkserver))
		x.status.State = apistate.OrderRunning
		x.status.Error = ""
		x.result = make(chan error, 1)
		host := p.host
		device := d.Device
		go func() { x.result <- host.EraseDrive(ctx, e, device, x.done.Store) }() // on a disk that hangs, it ends with the process
	}
}

// finishErasure takes the progress or the result. One that has failed stays in the table, so the next agent tries again.
func (p *pass) finishErasure(e disks.Erasure, x *erasure) {
	x.status.DoneBytes = uint64(x.done.Load())
	if len(x.result) == 0 {
		return
	}
	if d := p.others[x.status.GetDevice()]; d != nil {
		d.Unusable = "is being examined"
		d.rescan = time.Time{}
	}
	if err := <-x.result; err != nil {
		p.log.Warn("cannot erase the drive of a removed disk", zap.String("disk", x.status.GetDevice()), zap.Error(err))
		x.status.State = apistate.OrderFailed
		x.status.Error = err.Error()
		return
	}
	p.log.Info("erased the drive of a removed disk", zap.String("disk", x.status.GetDevice()))
	x.status.State = apistate.OrderDone
	x.status.DoneBytes = x.status.GetTotalBytes()
	p.complain("cannot update the table of disks", e.UUID, p.host.SetIgnored(e.UUID, false))
	p.forgetErasure(e)
}

func (p *pass) forgetErasure(e disks.Erasure) {
	p.complain("cannot update the table of disks", e.UUID, p.host.ForgetErasure(e.UUID))
}

// erasing returns the running erasure of the device at a path, or nil.
func (a *agent) erasing(path string) *metav1.DriveErasure {
	for _, x := range a.erasures {
		if x.status.GetState() == apistate.OrderRunning && x.status.GetDevice() == path {
			return x.status
		}
	}
	return nil
}

// reportErasures returns the states of the erasures.
func (a *agent) reportErasures() (out []*metav1.DriveErasure) {
	for _, id := range slices.Sorted(maps.Keys(a.erasures)) {
		out = append(out, proto.CloneOf(a.erasures[id].status))
	}
	return out
}
