package diskagent

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
)

const (
	// mountRetry is the pause after a mount has failed.
	mountRetry = 5 * time.Second
	// mountWait is how long a pass waits for mounts. One that takes longer, for example to replay a log, continues meanwhile.
	mountWait = 25 * time.Second
)

// ownDisk is a disk in the machine's configuration.
type ownDisk struct {
	// chunkserver is the id that the disk had when it could last be read, or 0.
	chunkserver uint64
	// readFor tells the mount and the run of the chunkserver for which the disk was read.
	readFor string
	// problem says why the disk is not mounted, or not mounted again, although it is plugged in.
	problem string
	// mounting delivers the result of a mount that is in progress, or is nil. None starts before retry.
	mounting chan error
	retry    time.Time
	key      diskKey
	remounts remounts
}

// trackOwn makes p.own match the configuration.
func (p *pass) trackOwn() {
	maps.DeleteFunc(p.own, func(dir string, _ *ownDisk) bool {
		_, configured := p.places[dir]
		return !configured
	})
	for _, d := range p.cfg.Disks {
		if p.own[d.Dir] == nil {
			p.own[d.Dir] = &ownDisk{}
		}
		if e, labeled := p.entry(d); labeled && e.Chunkserver != 0 && p.places[d.Dir].Missing {
			p.own[d.Dir].chunkserver = e.Chunkserver
		}
	}
}

// entry returns the table's entry for a disk, unless the administrator mounts it.
func (p *pass) entry(d machine.Disk) (disks.Entry, bool) {
	return p.table.Holding(blockdev.Resolve(d.Dir))
}

// mountOwn detaches the disks that were pulled or have shut down, and mounts those that have come. It reports whether the mounts have changed.
func (p *pass) mountOwn(ctx context.Context) (changed bool) {
	checked := map[string]bool{} // several chunkservers may share a file system
	for _, d := range p.cfg.Disks {
		e, labeled := p.entry(d)
		switch {
		case !labeled:
		case p.places[d.Dir].Missing && !checked[e.Dir]:
			checked[e.Dir] = true
			p.startMount(ctx, p.own[d.Dir], e)
		case !p.places[d.Dir].Missing:
			p.own[d.Dir].problem = ""
			if !checked[e.Dir] {
				checked[e.Dir] = true
				changed = p.detachIfPulled(d, e) || p.detachIfShutDown(d, e) || changed
			}
		}
	}
	waiting, cancel := context.WithTimeout(ctx, mountWait)
	defer cancel()
	for _, d := range p.cfg.Disks {
		changed = p.finishMount(waiting, d) || changed
	}
	return changed
}

func (p *pass) detachIfPulled(d machine.Disk, e disks.Entry) bool {
	detached, err := p.host.DetachPulled(e)
	p.complain("cannot detach a disk that was pulled", d.Dir, err)
	if detached {
		p.log.Warn("a disk was pulled", zap.String("disk", d.Dir))
		p.restartChunkservers(e)
	}
	return detached
}

// restartChunkservers makes the chunkservers on a file system notice that it has come or gone.
func (p *pass) restartChunkservers(e disks.Entry) {
	for _, d := range p.cfg.Disks {
		if blockdev.Within(blockdev.Resolve(d.Dir), e.Dir) {
			p.complain("cannot restart a chunkserver", d.Dir, machine.Restart(p.cfg, d.Name()))
		}
	}
}

// candidates returns the devices with a UUID that are not refused or, if all are, one of them. The paths of a multipath device
// have its UUID too.
func (a *agent) candidates(uuid string) []*otherDevice {
	all := a.withUUID(uuid)
	open := slices.DeleteFunc(slices.Clone(all), func(d *otherDevice) bool { return d.refused })
	if len(open) > 0 {
		return open
	}
	return all[:min(len(all), 1)]
}

// devicesFor returns the devices from which a disk could be mounted. One that has shut down returns from the same device, as long
// as that is plugged in, because any other with its UUID is an older copy.
func (a *agent) devicesFor(own *ownDisk, e disks.Entry) []*otherDevice {
	if d := a.others[own.remounts.device]; d != nil && (d.UUID == e.UUID || d.UUID == "" && d.Unusable != "") {
		return []*otherDevice{d}
	}
	own.remounts.device = ""
	return a.candidates(e.UUID)
}

// startMount begins to mount a disk, if exactly one usable device has its UUID.
func (p *pass) startMount(ctx context.Context, own *ownDisk, e disks.Entry) {
	found := p.devicesFor(own, e)
	switch {
	case own.mounting != nil || time.Now().Before(own.retry):
	case len(found) == 0:
		own.problem = ""
	case len(found) > 1:
		own.problem = fmt.Sprintf("%s and %s are copies of each other: unplug the outdated one", found[0].Path, found[1].Path)
	case found[0].Unusable != "":
		own.problem = found[0].Path + " " + found[0].Unusable
		found[0].rescan = time.Time{}
		own.retry = time.Now().Add(mountRetry)
	default:
		done := make(chan error, 1)
		own.mounting = done
		host := p.host
		if host.Source != nil {
			host.Source = setup.Passphrases(p.cfg, callMax) // a source is for one goroutine
		}
		device := found[0].Device
		go func() { done <- host.Mount(ctx, e, device) }() // on a disk that hangs, it ends with the process
	}
}

// finishMount takes the result of a mount, and reports whether it has succeeded.
func (p *pass) finishMount(ctx context.Context, d machine.Disk) bool {
	own := p.own[d.Dir]
	if own.mounting == nil {
		return false
	}
	if own.problem != notResponding {
		select {
		case err := <-own.mounting:
			own.mounting <- err
		case <-ctx.Done():
		}
	}
	if len(own.mounting) == 0 {
		own.problem = notResponding
		return false
	}
	err := <-own.mounting
	own.mounting = nil
	p.complain("cannot mount a disk", d.Dir, err)
	if err != nil {
		own.problem = err.Error()
		own.retry = time.Now().Add(mountRetry)
		return false
	}
	own.problem = ""
	own.key = diskKey{}
	own.remounts.device = ""
	p.log.Info("mounted a disk", zap.String("disk", d.Dir))
	e, _ := p.entry(d)
	p.restartChunkservers(e)
	return true
}

const notResponding = "it is being mounted, or does not respond"

// identifyOwn finds out which chunkserver each disk belongs to, and stores that for the time when the disk is missing. It reads a
// disk only when its mount or its chunkserver has changed.
func (p *pass) identifyOwn() {
	for _, d := range p.cfg.Disks {
		own := p.own[d.Dir]
		place := p.places[d.Dir]
		key := fmt.Sprint(place.Number, p.service.Daemon(d.Name()).GetSinceUnixMs())
		if !place.Missing && key != own.readFor {
			own.readFor = key
			if state := disks.Inspect(d.Dir); state.Err == nil && !state.Missing {
				own.chunkserver = uint64(state.Owner.ID)
			}
		}
		if own.chunkserver == 0 && p.hasStopped(d) {
			own.chunkserver = newestAt(p.link.recent(), d.Dir)
		}
		if e, labeled := p.entry(d); labeled && e.Dir == d.Dir && own.chunkserver != 0 && e.Chunkserver != own.chunkserver {
			e.Chunkserver = own.chunkserver
			p.complain("cannot update the table of disks", d.Dir, p.host.Remember(e))
		}
	}
}

// relistOwn restores the entries of a table that was deleted, and reports whether it has changed the table.
func (p *pass) relistOwn(ctx context.Context) (changed bool) {
	for _, d := range p.cfg.Disks {
		if _, labeled := p.entry(d); labeled || !p.host.Unlisted(d.Dir) {
			continue
		}
		if device, ok := p.deviceOf(ctx, d); ok {
			e := disks.Entry{UUID: device.UUID, Encrypted: device.Encrypted, Dir: d.Dir}
			err := p.host.Remember(e)
			p.complain("cannot update the table of disks", d.Dir, err)
			changed = changed || err == nil
		}
	}
	return changed
}

// deviceOf finds the device that ashlar has formatted for a disk that the table lacks. It is mounted there, or it has the data of
// the chunkserver that has last registered from that directory.
func (p *pass) deviceOf(ctx context.Context, d machine.Disk) (disks.Device, bool) {
	if device, ok := p.host.FormattedAt(ctx, d.Dir); ok {
		return device, true
	}
	id := newestAt(p.link.recent(), d.Dir)
	use := p.link.use(id)
	if disks.Inspect(d.Dir).Owner.ID != 0 || use.GetState() != apistate.UseAvailable {
		return disks.Device{}, false
	}
	found := slices.DeleteFunc(p.sortedOthers(), func(o *otherDevice) bool { return o.refused || p.chunkserverOn(o) != id })
	if len(found) != 1 {
		return disks.Device{}, false
	}
	return found[0].Device, true
}

// hasStopped reports whether a disk has no chunkserver that could still register.
func (p *pass) hasStopped(d machine.Disk) bool {
	return p.places[d.Dir].Missing || p.service.Daemon(d.Name()).GetState() == apistate.ProcessFailed
}

// newestAt returns the id of the last chunkserver that has registered from a directory of this machine, or 0.
func newestAt(reply *metav1.ReportDisksReply, dir string) (id uint64) {
	for _, use := range reply.GetChunkservers() {
		if use.GetHere() && use.GetDir() == dir {
			id = max(id, use.GetChunkserver())
		}
	}
	return id
}

// whyForget returns the reason for taking a disk off the machine, or "". A directory that the administrator mounts stays after
// the removal of its chunkserver unless that was meant for the disk, because a new disk may be mounted in its place.
func whyForget(use *metav1.DiskUse, labeled, missing bool) string {
	switch {
	case use == nil || use.GetState() == apistate.UseUnregistered:
		return ""
	case use.GetState() == apistate.UseRemoving:
		return "it is being removed"
	case !labeled:
		return ""
	case use.GetState() == apistate.UseRemoved:
		return "it was removed"
	case missing && !use.GetHere() && use.GetMachine() != "":
		return "it has moved to " + use.GetMachine()
	}
	return ""
}

// forgetOne takes a disk off the machine if the cluster says so, and reports whether it has.
func (p *pass) forgetOne(ctx context.Context) bool {
	for _, d := range p.cfg.Disks {
		own := p.own[d.Dir]
		e, labeled := p.entry(d)
		use := p.link.use(own.chunkserver)
		why := whyForget(use, labeled && e.Dir == d.Dir, p.places[d.Dir].Missing)
		if why == "" || own.mounting != nil || !p.stillHolds(d, own.chunkserver) {
			continue
		}
		p.log.Info("taking a disk off the machine", zap.String("disk", d.Dir), zap.Uint64("id", own.chunkserver), zap.String("why", why))
		if use.GetErase() {
			p.complain("cannot update the table of disks", d.Dir, p.host.NoteErasure(d.Dir, own.chunkserver))
		}
		p.complain("cannot take a disk off the machine", d.Dir, p.lock.ForgetDisk(ctx, d.Dir))
		return true
	}
	return false
}

// stillHolds reports whether a directory has not been given to another chunkserver.
func (p *pass) stillHolds(d machine.Disk, chunkserver uint64) bool {
	state := disks.Inspect(d.Dir)
	switch {
	case state.Missing || state.Err != nil:
		return true
	case state.Owner.ID == 0:
		return p.hasStopped(d)
	}
	return uint64(state.Owner.ID) == chunkserver
}
