package diskagent

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
)

// agent is the state between passes. One goroutine owns it, except for link and health.
type agent struct {
	log    *zap.Logger
	link   *link
	health *health
	// devices were listed at a time and a generation of the machine.
	devices    []disks.Device
	listed     time.Time
	generation string
	// scans has an element for each device that is being read.
	scans chan struct{}
	// own is by directory, and others by device.
	own    map[string]*ownDisk
	others map[string]*otherDevice
	// formatted has the directories of the drives that orders have added, by serial number.
	formatted map[string]string
	// erasures is by the id of the removed chunkserver.
	erasures map[uint64]*erasure
	// problems has the last error that was logged for each subject.
	problems map[string]string
}

func newAgent(log *zap.Logger) *agent {
	h := newHealth()
	return &agent{
		log: log, health: h, link: &link{log: log, health: h}, scans: make(chan struct{}, scansMax),
		own: map[string]*ownDisk{}, others: map[string]*otherDevice{}, formatted: map[string]string{}, problems: map[string]string{},
		erasures: map[uint64]*erasure{},
	}
}

// pass is one look at the machine, with the lock held.
type pass struct {
	*agent
	lock    *setup.AgentLock
	host    disks.Host
	cfg     *machine.Config
	service *machine.State
	table   *disks.Table
	places  map[string]disks.Place
}

// pass brings the machine one step closer to what its table and its cluster say. first means that the service waits for it.
func (a *agent) pass(ctx context.Context, first bool) {
	lock, err := setup.LockForAgent(ctx)
	if err == nil {
		defer lock.Unlock()
		err = (&pass{agent: a, lock: lock}).run(ctx, first)
	}
	switch {
	case errors.Is(err, setup.ErrLocked): // a command may take long
		a.link.keepReporting(stuckAfter)
	case ctx.Err() == nil:
		a.complain("cannot examine the machine's disks", "", err)
	}
}

func (p *pass) run(ctx context.Context, first bool) (err error) {
	p.cfg, err = machine.Load(machine.DefaultFile) // not its last valid copy, which the user of the service can write
	if errors.Is(err, fs.ErrNotExist) {
		p.link.publish(nil, nil)
		return nil
	}
	p.host = disks.ThisHost()
	if err != nil {
		return errors.Join(err, p.mountWithoutConfig(ctx, first))
	}
	if p.service, err = machine.Status(p.cfg); err != nil {
		p.service = &machine.State{}
	}
	if !first && (!p.service.Running || p.service.Removed || p.service.MayBeCopy) { // the administrator may be repairing a file system
		p.link.publish(nil, nil)
		return nil
	}
	p.host.Source = setup.Passphrases(p.cfg, callMax)
	if err := p.look(ctx); err != nil {
		return err
	}
	if p.mountOwn(ctx) {
		if err := p.look(ctx); err != nil {
			return err
		}
	}
	if first {
		return nil
	}
	p.identifyOwn()
	if p.relistOwn(ctx) {
		return nil
	}
	p.advanceErasures(ctx)
	p.publish()
	// Each of these changes the configuration or a disk, so a pass does at most one, and a command can get the lock in between.
	for _, change := range []func(context.Context) bool{p.obeyOne, p.takeOne, p.forgetOne, p.rekeyOne} {
		if change(ctx) {
			break
		}
	}
	return nil
}

// look reads the table, the mounts and the devices.
func (p *pass) look(ctx context.Context) (err error) {
	if p.table, err = p.host.ReadTable(); err != nil {
		return err
	}
	if p.places, err = p.host.Locate(setup.DiskDirs(p.cfg)); err != nil {
		return err
	}
	p.trackOwn()
	return p.scanOthers(ctx)
}

// mountWithoutConfig mounts all disks of the table at boot. The service starts with its last valid configuration.
func (p *pass) mountWithoutConfig(ctx context.Context, first bool) error {
	if !first {
		return nil
	}
	table, err := p.host.ReadTable()
	if err != nil {
		return err
	}
	p.cfg = machine.Default()
	for _, e := range table.Disks {
		p.cfg.Disks = append(p.cfg.Disks, machine.Disk{Dir: e.Dir})
	}
	if err := p.look(ctx); err != nil {
		return err
	}
	p.mountOwn(ctx)
	return nil
}

// publish hands the next report to the link.
func (p *pass) publish() {
	report := &metav1.ReportDisksRequest{Erasures: p.reportErasures()}
	var drives []blockdev.Drive
	for _, d := range p.cfg.Disks {
		place := p.places[d.Dir]
		own := p.own[d.Dir]
		disk := &metav1.ReportedDisk{Dir: d.Dir, Chunkserver: own.chunkserver, Missing: place.Missing, Error: own.problem, Key: p.keyState(d)}
		if e, labeled := p.entry(d); labeled && e.Dir == d.Dir {
			disk.Uuid = e.UUID
		}
		report.Disks = append(report.Disks, disk)
		drives = append(drives, place.Drives...)
	}
	for _, d := range p.sortedOthers() {
		if !d.Whole && !d.Formatted {
			continue
		}
		device := p.describe(d)
		report.Devices = append(report.Devices, device)
		if device.GetFree() || device.GetUnknownData() {
			drives = append(drives, blockdev.Drive{Device: d.Path, Model: d.Model, Serial: d.Serial})
		}
	}
	p.health.follow(drives)
	p.link.publish(p.cfg, report)
}

// complain logs an error unless it is the same as the last one about that subject. nil means that the problem has ended.
func (a *agent) complain(message, subject string, err error) {
	key := message + subject
	switch {
	case err == nil:
		delete(a.problems, key)
	case a.problems[key] != err.Error():
		a.problems[key] = err.Error()
		a.log.Warn(message, zap.String("disk", subject), zap.Error(err))
	}
}
