package backups

import (
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// TestAdmission records in which states a volume can be backed up. The test of that name in package catalog has the other
// operations.
func TestAdmission(t *testing.T) {
	t.Parallel()
	datadriven.RunTest(t, "testdata/admission.txt", func(t *testing.T, d *datadriven.TestData) (out string) {
		simnet.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.snap("s", "db")
			v := *r.named("db")
			for _, state := range d.CmdArgs {
				r.must(enter(&v, state.Key))
			}
			r.must(r.update(r.ctx, func(x *metastore.Tx) error {
				r.cat.Inbound.Put(x, &v)
				return nil
			}))
			out = fmt.Sprintf("new: %s\nexisting: %s\n", r.tryBackup(""), r.tryBackup("s"))
		})
		return out
	})
}

// tryBackup starts a backup of the volume db, and describes the result.
func (r *rig) tryBackup(snapshot string) string {
	_, err := r.Create(r.ctx, CreateRequest{Volumes: []string{"db"}, Repository: repo, Snapshot: snapshot})
	if apierr.Is(err, apierr.Precondition) {
		return "Precondition: " + err.Error()
	}
	r.must(err)
	return "allowed"
}

// enter puts a record into a state, in addition to those that it is in.
func enter(v *catalog.VolumeRecord, state string) error {
	switch state {
	case "active":
	case "reconciling":
		v.Restore.Pending = catalog.Restored
	case "data-gone":
		v.NeedsConfirmation = catalog.ConfirmDeleted
	case "withheld":
		v.Salvage = catalog.Salvage{Number: 1, Withheld: true}
	case "cloning":
		v.Clone.Work.Kind = snapshots.WorkClone
	case "rolling-back":
		v.Clone.Work.Kind = snapshots.WorkRollback
	case "flattening":
		v.Clone.Work.Kind = snapshots.WorkFlatten
	case "importing":
		v.Clone.Work.Kind = snapshots.WorkImport
	case "restoring":
		v.Clone.Inbound = snapshots.Inbound{Kind: snapshots.InboundRestore, Owner: 1}
	case "standby":
		v.Clone.Inbound = snapshots.Inbound{Kind: snapshots.InboundStandby, Owner: 1}
	default:
		return errors.New("unknown state " + state)
	}
	return nil
}
