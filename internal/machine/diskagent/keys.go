package diskagent

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

const (
	// rekeyMax bounds the change of one disk's key, and rekeyRetry is the pause after one has failed.
	rekeyMax   = time.Minute
	rekeyRetry = time.Minute
)

var errRekeyHangs = errors.New("it does not respond")

// diskKey is what the agent has done about the key of an encrypted disk since it was mounted.
type diskKey struct {
	// uuid is that of the disk. Commands can put another one into its directory between two passes.
	uuid string
	// checkedFor identifies the cluster's disk keys, of which only the current one opens the disk.
	checkedFor string
	// problem says why the last change has failed. None starts before retry.
	problem string
	retry   time.Time
	// changing delivers the result of a change that has not ended in time, or is nil.
	changing chan error
}

// keyOf returns the key of a disk that ashlar has encrypted and that is mounted, or nil.
func (p *pass) keyOf(d machine.Disk) *diskKey {
	e, labeled := p.entry(d)
	if !labeled || !e.Encrypted || p.places[d.Dir].Device == "" {
		return nil
	}
	key := &p.own[d.Dir].key
	if key.uuid != e.UUID {
		*key = diskKey{uuid: e.UUID}
	}
	return key
}

// keyState returns the key of a disk as the report has it, or nil.
func (p *pass) keyState(d machine.Disk) *metav1.DiskKeyState {
	key := p.keyOf(d)
	if key == nil {
		return nil
	}
	return &metav1.DiskKeyState{Uuid: key.uuid, PassphraseId: p.host.PassphraseID(key.uuid), DiskKeysId: key.checkedFor, Error: key.problem}
}

// rekeyOne gives one disk the cluster's current disk key if that is due, and reports whether it has tried.
func (p *pass) rekeyOne(ctx context.Context) bool {
	wanted := p.link.recent().GetDiskKeysId()
	for _, d := range p.cfg.Disks {
		key := p.keyOf(d)
		if key == nil || wanted == "" || key.checkedFor == wanted || key.waits() {
			continue
		}
		err := key.change(ctx, p.host, p.places[d.Dir].Device)
		p.complain("cannot give a disk the current disk key", d.Dir, err)
		if err != nil {
			key.checkedFor = ""
			key.problem = err.Error()
			key.retry = time.Now().Add(rekeyRetry)
			return true
		}
		p.log.Info("a disk has the current disk key, and no earlier one", zap.String("disk", d.Dir))
		*key = diskKey{uuid: key.uuid, checkedFor: wanted}
		return true
	}
	return false
}

// waits reports whether the last change has failed recently, or still hangs.
func (k *diskKey) waits() bool {
	return time.Now().Before(k.retry) || k.changing != nil && len(k.changing) == 0
}

// change runs Rekey, but returns after rekeyMax even if the disk hangs, so that the pass gives up the machine's lock. Rekey then
// takes no further step, because its context has ended.
func (k *diskKey) change(ctx context.Context, host disks.Host, device string) error {
	ctx, cancel := context.WithTimeout(ctx, rekeyMax)
	defer cancel()
	done := make(chan error, 1)
	uuid := k.uuid
	go func() { done <- host.Rekey(ctx, device, uuid) }() // on a disk that hangs, it ends with the process
	select {
	case err := <-done:
		k.changing = nil
		return err
	case <-ctx.Done():
		k.changing = done
		return errRekeyHangs
	}
}
