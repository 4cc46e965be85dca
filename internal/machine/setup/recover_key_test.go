package setup

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// TestRecoveryKeepsDiskKeysOfFile: this machine has plain disks, so it needs the file only for the seal key. The disks of other
// machines may have a key that is newer than the metadata, and the recovery ends by writing a new file.
func TestRecoveryKeepsDiskKeysOfFile(t *testing.T) {
	key := recoverykey.Key{Cluster: [16]byte{1}, Seal: trust.NewSealKey(), Disk: recoverykey.DiskKeys{recoverykey.NewDiskKey(), recoverykey.NewDiskKey()}}
	for name, onMachine := range map[string]bool{"named in an answer": false, "found on the machine": true} {
		t.Run(name, func(t *testing.T) {
			p := &recoveryPlan{plan: plan{cfg: machine.Default()}, source: &metadataCopy{BackupInfo: &metaserver.BackupInfo{Cluster: key.Cluster}}}
			p.cfg.IdentityDir = t.TempDir()
			file := filepath.Join(t.TempDir(), "recovery.key")
			if onMachine {
				file = trust.SealKeyFile(p.cfg.IdentityDir)
			}
			if err := os.WriteFile(file, []byte(key.Text()), 0o600); err != nil {
				t.Fatal(err)
			}
			r := &run{Options: &Options{Recover: &RecoverOptions{}, Note: t.Logf}}
			r.Ask = func(context.Context, string, string) (string, error) { return file, nil }
			if err := r.chooseKey(t.Context(), p); err != nil || !p.diskKey.Equal(key.Disk) {
				t.Errorf("the cluster gets %d disk keys: %v", len(p.diskKey), err)
			}
		})
	}
}
