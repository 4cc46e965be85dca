package diskagent

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

const (
	// A device that seems unchanged is read again after a pause that doubles from rescanMin to rescanMax. Another machine may
	// have written to it, and a refusal may have passed.
	rescanMin = 5 * time.Second
	rescanMax = 10 * time.Minute
	// scanWait is how long a pass waits for devices that it reads.
	scanWait = 10 * time.Second
	// scansMax bounds the devices that are read at once, each of which needs a large buffer.
	scansMax = 8
	// sharedAfter is how long another machine must use a disk that this one sees until the disk counts as shared. It exceeds the
	// time in which the cluster notices that a machine was switched off.
	sharedAfter = time.Minute
)

// otherDevice is a block device that is not mounted as a disk of the machine.
type otherDevice struct {
	disks.Device
	// scanning delivers the result of a scan that is in progress, or is nil. The next one starts at rescan.
	scanning chan disks.Device
	rescan   time.Time
	pause    time.Duration
	// refused means that the last complete scan has found the device unusable, and not just busy. A busy one may be the disk
	// itself, so it must not give way to an old copy.
	refused bool

	// elsewhereSince is since when every reply has said that another machine has the disk, or zero.
	elsewhereSince time.Time
	// refusal says why the disk could not be added. It is not tried again before retry.
	refusal string
	retry   time.Time
}

// identified reports whether there is no point in reading the device again.
func (d *otherDevice) identified() bool {
	return d.Unusable == "" && d.Formatted
}

// scanOthers makes p.others match the machine's devices, and reads those that are new or due.
func (p *pass) scanOthers(ctx context.Context) error {
	if generation := p.host.Generation(); generation != p.generation || time.Since(p.listed) > rescanMax {
		all, err := p.host.Devices()
		if err != nil {
			return err
		}
		p.devices = all
		p.generation = generation
		p.listed = time.Now()
		p.forgetUnplugged(all)
	}
	previous := maps.Clone(p.others)
	clear(p.others)
	var started []*otherDevice
	for _, device := range p.devices {
		if p.inUse(device) {
			continue
		}
		d := previous[device.Path].after(device)
		p.others[device.Path] = d
		if d.scanning == nil && !d.identified() && p.erasing(device.Path) == nil && !time.Now().Before(d.rescan) {
			done := make(chan disks.Device, 1)
			d.scanning = done
			host := p.host
			go func() { done <- p.scan(ctx, host, device) }() // on a disk that hangs, it ends with the process
			started = append(started, d)
		}
	}
	waiting, cancel := context.WithTimeout(ctx, scanWait)
	defer cancel()
	for _, d := range started {
		select {
		case result := <-d.scanning:
			d.scanned(result)
		case <-waiting.Done():
			d.Unusable = "does not respond"
		}
	}
	for _, d := range p.others {
		if len(d.scanning) > 0 {
			d.scanned(<-d.scanning)
		}
	}
	return nil
}

// scan reads a device. It waits for its turn, but not for long behind devices that hang.
func (a *agent) scan(ctx context.Context, host disks.Host, device disks.Device) disks.Device {
	select {
	case a.scans <- struct{}{}:
		defer func() { <-a.scans }()
	case <-time.After(scanWait / 2):
	}
	return host.Scan(ctx, device)
}

// after returns the state of a device that was d, or nil, in the last pass.
func (d *otherDevice) after(now disks.Device) *otherDevice {
	switch {
	case d == nil:
		return &otherDevice{Device: now}
	case d.Stamp != now.Stamp && d.scanning == nil:
		// An attempt to add the disk changes the stamp too, so its state is kept until the scan finds another UUID.
		d.Stamp = now.Stamp
		d.Unusable = "is being examined"
		d.rescan = time.Time{}
	}
	return d
}

// scanned takes the result of a scan.
func (d *otherDevice) scanned(result disks.Device) {
	if result.UUID != d.UUID {
		*d = otherDevice{}
	}
	d.Device = result
	d.refused = result.Unusable != "" && !result.Busy
	d.scanning = nil
	d.pause = min(max(2*d.pause, rescanMin), rescanMax)
	d.rescan = time.Now().Add(d.pause)
}

// inUse reports whether a device holds a disk of the machine's configuration.
func (p *pass) inUse(device disks.Device) bool {
	for _, place := range p.places {
		if place.Device == device.Path {
			return true
		}
	}
	return false
}

// forgetUnplugged stops ignoring the disks that have gone, so that they are taken in when they come back. It also gives up
// their erasures, because another machine may use them meanwhile.
func (p *pass) forgetUnplugged(present []disks.Device) {
	for path, d := range p.others {
		gone := !slices.ContainsFunc(present, func(o disks.Device) bool { return o.Path == path })
		if gone && slices.Contains(p.table.Ignored, d.UUID) && len(p.withUUID(d.UUID)) == 1 {
			p.complain("cannot update the table of disks", path, p.host.SetIgnored(d.UUID, false))
		}
		if i := slices.IndexFunc(p.table.Erasures, func(e disks.Erasure) bool { return e.UUID == d.UUID }); gone && i >= 0 {
			p.forgetErasure(p.table.Erasures[i])
			p.table.Erasures = slices.Delete(p.table.Erasures, i, i+1)
		}
	}
}

func (a *agent) sortedOthers() []*otherDevice {
	return slices.SortedFunc(maps.Values(a.others), func(a, b *otherDevice) int { return strings.Compare(a.Path, b.Path) })
}

func (a *agent) withUUID(uuid string) []*otherDevice {
	return slices.DeleteFunc(a.sortedOthers(), func(d *otherDevice) bool { return d.UUID != uuid })
}

// isOwn reports whether a device has the UUID of a disk in the machine's configuration.
func (p *pass) isOwn(d *otherDevice) bool {
	return slices.ContainsFunc(p.cfg.Disks, func(disk machine.Disk) bool {
		e, labeled := p.entry(disk)
		return labeled && e.UUID == d.UUID
	})
}

// chunkserverOn returns the id of the chunkserver whose disk has the UUID of a device, or 0.
func (p *pass) chunkserverOn(d *otherDevice) uint64 { return p.link.chunkserverWith(d.UUID) }

// describe returns a device as the report has it.
func (p *pass) describe(d *otherDevice) *metav1.OtherDevice {
	m := &metav1.OtherDevice{Device: d.Path, Size: uint64(d.Size), Model: d.Model, Serial: d.Serial, Part: !d.Whole}
	if !p.isOwn(d) {
		m.Uuid = d.UUID
		m.Chunkserver = p.chunkserverOn(d)
	}
	switch e := p.erasing(d.Path); {
	case e != nil:
		m.Reason = fmt.Sprintf("is being erased (%d %%)", 100*e.GetDoneBytes()/e.GetTotalBytes())
	case d.Unusable != "":
		m.Reason = d.Unusable
	case d.UnknownData:
		m.UnknownData = true
		m.Reason = "has unknown data"
	case !d.Formatted:
		m.Free = true
	case p.isOwn(d):
		m.Reason = "has the UUID of another disk of this machine, or cannot be mounted"
	case m.Chunkserver != 0:
		m.Reason = fmt.Sprintf("has the data of disk %d, %s", m.Chunkserver, p.whyNotTaken(d))
	default:
		m.Reason = "belongs to another cluster, or is not known to this one"
	}
	return m
}

// whyNotTaken completes the reason in describe.
func (p *pass) whyNotTaken(d *otherDevice) string {
	switch use := p.link.use(p.chunkserverOn(d)); {
	case use.GetState() == apistate.UseRemoved || use.GetState() == apistate.UseRemoving:
		return "which was removed"
	case use.GetState() == apistate.UseElsewhere:
		return "which " + use.GetMachine() + " has too"
	case !d.Whole:
		return "and is not a whole drive"
	case d.refusal != "":
		return "and cannot be added (" + d.refusal + ")"
	case slices.Contains(p.table.Ignored, d.UUID):
		return "and was detached by hand, or is shared with another machine"
	case p.hasTwin(d):
		return "and so has another device"
	}
	return "and is being added"
}

// hasTwin reports whether the machine has another disk or device with the same chunkserver.
func (p *pass) hasTwin(d *otherDevice) bool {
	id := p.chunkserverOn(d)
	for _, own := range p.own {
		if own.chunkserver == id {
			return true
		}
	}
	return len(p.candidates(d.UUID)) > 1
}

// takeOne adds a disk of the cluster that has come to this machine, and reports whether it has tried.
func (p *pass) takeOne(ctx context.Context) bool {
	for _, d := range p.sortedOthers() {
		use := p.link.use(p.chunkserverOn(d))
		if use == nil || p.isOwn(d) {
			continue
		}
		p.finishForgetting(ctx, d, use)
		if slices.Contains(p.table.Ignored, d.UUID) {
			continue
		}
		if d.isShared(use, time.Now()) {
			p.log.Warn("another machine uses a disk that this one sees, so only an administrator can add it here",
				zap.String("disk", d.Path), zap.String("machine", use.GetMachine()))
			p.complain("cannot update the table of disks", d.Path, p.host.SetIgnored(d.UUID, true))
		}
		if p.mayTake(d, use) {
			p.take(ctx, d, use)
			return true
		}
	}
	return false
}

// mayTake reports whether a disk can be added without a command. A partition or a logical volume may belong to a virtual machine
// that is shut down.
func (p *pass) mayTake(d *otherDevice, use *metav1.DiskUse) bool {
	return use.GetState() == apistate.UseAvailable && d.Whole && d.Unusable == "" && !p.hasTwin(d) && !time.Now().Before(d.retry)
}

// finishForgetting unmounts a removed disk that has left only the configuration, because its chunkserver was slow to stop.
func (p *pass) finishForgetting(ctx context.Context, d *otherDevice, use *metav1.DiskUse) {
	for _, e := range p.table.Disks {
		if e.UUID == d.UUID && whyForget(use, true, false) != "" {
			p.complain("cannot take a disk off the machine", e.Dir, p.host.Forget(ctx, e.Dir))
		}
	}
}

// isShared records a reply about the disk, and reports whether another machine has had the disk for sharedAfter.
func (d *otherDevice) isShared(use *metav1.DiskUse, now time.Time) bool {
	switch {
	case use.GetState() != apistate.UseElsewhere:
		d.elsewhereSince = time.Time{}
		return false
	case d.elsewhereSince.IsZero():
		d.elsewhereSince = now
	}
	return now.Sub(d.elsewhereSince) >= sharedAfter
}

func (p *pass) take(ctx context.Context, d *otherDevice, use *metav1.DiskUse) {
	p.log.Info("adding a disk of the cluster", zap.String("disk", d.Path), zap.Uint64("id", use.GetChunkserver()), zap.String("from", use.GetMachine()))
	request := disks.Request{Paths: []string{d.Path}, Pool: configuredPool(use.GetPool()), UUID: d.UUID, Chunkserver: use.GetChunkserver()}
	_, err := p.lock.AddDisk(ctx, request, p.log.Sugar().Infof)
	p.complain("cannot add a disk of the cluster", d.Path, err)
	if err != nil {
		d.refusal = err.Error()
		d.retry = time.Now().Add(sharedAfter)
	}
}

// configuredPool returns a pool's name as machine.yaml has it.
func configuredPool(name string) string {
	if name == "default" {
		return ""
	}
	return name
}
