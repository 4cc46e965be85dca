package diskagent

import (
	"context"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
)

const (
	// rekeyMax bounds the change of one disk's key, and rekeyRetry is the pause after one has failed.
	rekeyMax   = time.Minute
	rekeyRetry = time.Minute
)

// diskKey is what the agent has done about the key of an encrypted disk since it was mounted.
type diskKey struct {
	// checkedFor identifies the cluster's disk keys, of which only the current one opens the disk.
	checkedFor string
	// problem says why the last change has failed. None starts before retry.
	problem string
	retry   time.Time
}

// encryptedUUID returns the LUKS UUID of a disk, if ashlar has encrypted it and it is mounted.
func (p *pass) encryptedUUID(d machine.Disk) string {
	if e, labeled := p.entry(d); labeled && e.Encrypted && p.places[d.Dir].Device != "" {
		return e.UUID
	}
	return ""
}

// keyState returns the key of a disk as the report has it, or nil.
func (p *pass) keyState(d machine.Disk) *metav1.DiskKeyState {
	uuid := p.encryptedUUID(d)
	if uuid == "" {
		return nil
	}
	key := p.own[d.Dir].key
	return &metav1.DiskKeyState{Uuid: uuid, PassphraseId: p.host.PassphraseID(uuid), DiskKeysId: key.checkedFor, Error: key.problem}
}

// rekeyOne gives one disk the cluster's current disk key if that is due, and reports whether it has tried.
func (p *pass) rekeyOne(ctx context.Context) bool {
	wanted := p.link.recent().GetDiskKeysId()
	for _, d := range p.cfg.Disks {
		key := &p.own[d.Dir].key
		uuid := p.encryptedUUID(d)
		if uuid == "" || wanted == "" || key.checkedFor == wanted || time.Now().Before(key.retry) {
			continue
		}
		bounded, cancel := context.WithTimeout(ctx, rekeyMax)
		err := p.host.Rekey(bounded, p.places[d.Dir].Device, uuid)
		cancel()
		p.complain("cannot give a disk the current disk key", d.Dir, err)
		if err != nil {
			*key = diskKey{problem: err.Error(), retry: time.Now().Add(rekeyRetry)}
			return true
		}
		p.log.Info("a disk has the current disk key, and no earlier one", zap.String("disk", d.Dir))
		*key = diskKey{checkedFor: wanted}
		return true
	}
	return false
}
