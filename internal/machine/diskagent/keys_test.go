package diskagent

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

// encryptedPass returns a pass over a machine with one mounted, encrypted disk.
func encryptedPass(source disks.PassphraseSource) (*pass, machine.Disk) {
	d := machine.Disk{Dir: "/srv/ashlar/disk-1"}
	p := &pass{
		agent: newAgent(zap.NewNop()), host: disks.Host{Source: source}, cfg: &machine.Config{Disks: []machine.Disk{d}},
		table:  &disks.Table{Disks: []disks.Entry{{UUID: "first", Encrypted: true, Dir: d.Dir}}},
		places: map[string]disks.Place{d.Dir: {Device: "missing"}},
	}
	p.trackOwn()
	return p, d
}

// rekeyTo calls rekeyOne after a reply that names the cluster's disk keys.
func (p *pass) rekeyTo(ctx context.Context, id string) bool {
	p.link.mu.reply = &metav1.ReportDisksReply{DiskKeysId: id}
	p.link.mu.asked = time.Now()
	return p.rekeyOne(ctx)
}

// TestRekeyThatHangs: a call that ignores its context, as one to a dead drive does, neither keeps the machine's lock nor is repeated.
func TestRekeyThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hang = time.Hour
		p, d := encryptedPass(func(context.Context, string) (disks.Passphrases, error) {
			time.Sleep(hang)
			return disks.Passphrases{}, errors.New("input/output error")
		})
		start := time.Now()
		p.rekeyTo(t.Context(), "new")
		if took, problem := time.Since(start), p.keyState(d).GetError(); took > rekeyMax || !strings.Contains(problem, "does not respond") {
			t.Errorf("the pass took %v, and reports %q", took, problem)
		}
		time.Sleep(2 * rekeyRetry)
		if p.rekeyTo(t.Context(), "new") {
			t.Error("a second change has started during the first")
		}
		time.Sleep(hang)
		if !p.rekeyTo(t.Context(), "new") {
			t.Error("the change is not tried again")
		}
		time.Sleep(hang)
	})
}

// TestKeyOfExchangedDisk: commands can put another disk into a directory between two passes. It may have an earlier key.
func TestKeyOfExchangedDisk(t *testing.T) {
	p, d := encryptedPass(func(context.Context, string) (disks.Passphrases, error) { return disks.Passphrases{Unsaved: true}, nil })
	p.keyState(d)
	p.own[d.Dir].key.checkedFor = "new"
	if p.rekeyTo(t.Context(), "new") {
		t.Error("a disk is changed twice")
	}
	p.table.Disks[0].UUID = "second"
	if p.keyState(d).GetDiskKeysId() != "" || !p.rekeyTo(t.Context(), "new") {
		t.Error("a disk passes for changed, because the previous one was")
	}
}
