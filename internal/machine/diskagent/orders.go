package diskagent

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

// formatMax replaces stuckAfter while a drive is formatted. mkfs.xfs discards all its blocks.
const formatMax = 15 * time.Minute

// obeyOne carries out an order that the agent has not had before, and reports whether there was one.
func (p *pass) obeyOne(ctx context.Context) bool {
	for _, order := range p.link.recent().GetAdditions() {
		if p.link.hasStatus(order.GetId()) {
			continue
		}
		log := p.log.With(zap.String("serial", order.GetSerial()))
		note := func(format string, args ...any) {
			step := fmt.Sprintf(format, args...)
			log.Info(step)
			p.link.setStatus(&metav1.DiskOrderStatus{Id: order.GetId(), State: apistate.OrderRunning, Step: step})
		}
		note("Checking the drive")
		p.link.keepReporting(formatMax)
		status, err := p.format(ctx, order, note)
		if err != nil {
			log.Warn("cannot add a drive", zap.Error(err))
			status = &metav1.DiskOrderStatus{State: apistate.OrderFailed, Error: err.Error()}
			for _, d := range p.others { // the list of drives may be out of date
				d.rescan = time.Time{}
			}
		}
		status.Id = order.GetId()
		p.link.setStatus(status)
		return true
	}
	return false
}

// format adds the drive of an order.
func (p *pass) format(ctx context.Context, order *metav1.DiskOrder, note func(string, ...any)) (*metav1.DiskOrderStatus, error) {
	drive, err := p.host.BySerial(order.GetSerial())
	if err != nil {
		return nil, err
	}
	status := &metav1.DiskOrderStatus{State: apistate.OrderDone}
	dir := p.formatted[drive.Serial]
	if dir == "" || p.places[dir].Device != drive.Path {
		request := disks.Request{
			Paths: []string{drive.Path}, Format: true, Serial: order.GetSerial(), Erase: order.GetUnknownData(), Pool: configuredPool(order.GetPool()),
		}
		plan, err := p.lock.AddDisk(ctx, request, note)
		if err != nil {
			return nil, err
		}
		dir = plan.Disks[0].Dir
		p.formatted[drive.Serial] = dir
		status.Warnings = plan.Warnings
	}
	status.Chunkserver = uint64(disks.Inspect(dir).Owner.ID)
	if status.Chunkserver == 0 {
		return nil, fmt.Errorf("%s is added at %s, but has not registered with the cluster yet: see ashlar disk list", drive.Path, dir)
	}
	return status, nil
}
