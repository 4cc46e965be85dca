package backups

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
)

// TestShareOfBackups: the last free backup is refused to an owner who has nine, and not to one who has fewer.
func TestShareOfBackups(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.backup("log")
		for range 9 {
			r.backup("db")
		}
		check := func(name string) error {
			v := r.named(name)
			r.mu.RLock()
			defer r.mu.RUnlock()
			return r.checkShares([]*catalog.VolumeRecord{v}, backupsMax-1)
		}
		r.refused(check("db"), apierr.Exhausted, `the prefix "db" has 9 volume backups`)
		r.must(check("log"))
	})
}
