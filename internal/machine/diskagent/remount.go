package diskagent

import (
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

// A file system is mounted again at most remountsMax times within remountPeriod, so that a dying drive stays failed.
const (
	remountsMax   = 3
	remountPeriod = 24 * time.Hour
)

var errTooManyRemounts = errors.New("it has shut down too often, so its drive is probably failing")

// remounts is the state of a disk's file system after it has shut down.
type remounts struct {
	// times has the recent remounts.
	times []time.Time
	// reading delivers the result of a test of the device that is in progress, or is nil.
	reading chan error
	// device is the path from which the disk was detached, until it is mounted again.
	device string
}

// allowed reports whether another remount may follow now.
func (r *remounts) allowed(now time.Time) bool {
	r.times = slices.DeleteFunc(r.times, func(t time.Time) bool { return now.Sub(t) >= remountPeriod })
	return len(r.times) < remountsMax
}

// detachIfShutDown unmounts a disk whose file system has shut down, so that it is mounted again like one that has returned. It
// reports whether it has. A device that cannot be read stays mounted, where its chunkserver keeps reporting the failure.
func (p *pass) detachIfShutDown(d machine.Disk, e disks.Entry) bool {
	const failure = "cannot mount a file system again that has shut down"
	own := p.own[d.Dir]
	r := &own.remounts
	switch {
	case !disks.HasShutDown(e):
		r.reading = nil
		return false
	case !r.allowed(time.Now()):
		p.complain(failure, d.Dir, errTooManyRemounts)
		own.problem = errTooManyRemounts.Error()
		return false
	case r.reading == nil && !time.Now().Before(own.retry):
		done := make(chan error, 1)
		r.reading = done
		host, number := p.host, p.places[d.Dir].Number
		go func() { done <- host.CheckReadable(number) }() // on a disk that hangs, it ends with the process
		return false
	case len(r.reading) == 0:
		return false
	}

	err := <-r.reading
	r.reading = nil
	if err == nil {
		err = disks.Detach(e)
	}
	p.complain(failure, d.Dir, err)
	if err != nil {
		own.retry = time.Now().Add(mountRetry)
		return false
	}
	r.times = append(r.times, time.Now())
	r.device = p.places[d.Dir].Device
	p.log.Warn("the file system of a disk has shut down, and is mounted again; see dmesg for the cause", zap.String("disk", d.Dir))
	p.restartChunkservers(e)
	return true
}
