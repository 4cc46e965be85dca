package catalog

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const testInitiator = "iqn.2026-12.dev.ashlar:host"

// TestAdmission records what each operation returns for a volume in each state. Run it with -rewrite to update the file.
func TestAdmission(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	datadriven.RunTest(t, "testdata/admission.txt", func(t *testing.T, d *datadriven.TestData) (out string) {
		simnet.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.frozen = true
			r.term()
			out = r.tryOperations(d.CmdArgs)
		})
		return out
	})
}

// TestAdmissionTableIsComplete fails if a new state lacks a cell in some row.
func TestAdmissionTableIsComplete(t *testing.T) {
	t.Parallel()
	for op, row := range admissionTable {
		if len(row) != len(volumeStates) {
			t.Errorf("operation %s has %d cells for %d states", op, len(row), len(volumeStates))
		}
	}
}

// tryOperations runs each operation on a volume of its own in the given states, and groups the operations by result.
func (r *rig) tryOperations(states []datadriven.CmdArg) string {
	operations := r.operations()
	var volumes []*VolumeRecord
	var volumeNames []string
	for i, op := range operations {
		v, err := r.Volumes.Create(r.t.Context(), VolumeSpec{Name: fmt.Sprint("db-", i), Geometry: placement.Geometry{Size: 4 << 20}})
		r.must(err)
		if op.name == "attach" {
			r.must(r.bind(r.t.Context(), v))
		}
		volumes = append(volumes, v)
		volumeNames = append(volumeNames, v.Name)
	}
	r.must(errorOf(r.Snapshots.Create(r.t.Context(), &snapshots.CreateRequest{Volumes: volumeNames, Name: "s"})))
	for _, state := range states {
		for _, v := range volumes {
			r.enter(v.ID, state.Key)
		}
	}
	results := []string{"allowed"}
	names := map[string][]string{"allowed": nil}
	for i, op := range operations {
		result := r.try(op.run, volumes[i])
		if _, seen := names[result]; !seen {
			results = append(results, result)
		}
		names[result] = append(names[result], op.name)
	}
	var out strings.Builder
	for _, result := range results {
		fmt.Fprintf(&out, "%s\n  %s\n", strings.Join(names[result], ", "), result)
	}
	return out.String()
}

// variableParts matches what differs between the volumes of one state.
var variableParts = regexp.MustCompile(`(db)-\d+|(volume) \d+|, started at [\d :-]+ UTC`)

// try runs an operation, and describes its result.
func (r *rig) try(run func(context.Context, *VolumeRecord) error, v *VolumeRecord) string {
	ctx, cancel := context.WithTimeout(r.t.Context(), 3*time.Second)
	defer cancel()
	err := run(ctx, v)
	var refusal *apierr.Error
	switch {
	case err == nil:
		return "allowed"
	case errors.Is(err, context.DeadlineExceeded):
		return "waits"
	case errors.As(err, &refusal):
		kinds := map[apierr.Kind]string{
			apierr.Invalid: "Invalid", apierr.NotFound: "NotFound", apierr.Exists: "Exists",
			apierr.Precondition: "Precondition", apierr.Exhausted: "Exhausted", apierr.Denied: "Denied",
		}
		err = fmt.Errorf("%s: %w", kinds[refusal.Kind], err)
	}
	return variableParts.ReplaceAllString(err.Error(), "$1$2")
}

// enter puts a volume into a state, in addition to those that it is in.
func (r *rig) enter(id layout.VolumeID, state string) {
	ctx := r.t.Context()
	r.w.RLock()
	name := r.Volumes.any(id).Name
	own := r.Snapshots.Records(id)[0]
	other := snapshots.OriginOf("a", r.Snapshots.Records(1)[0])
	r.w.RUnlock()
	switch state {
	case "active":
	case "salvaging":
		r.salvaging.Store(true)
	case "disk-full":
		r.diskFull.Store(true)
	case "moving":
		r.must(errorOf(r.Moves.Start(ctx, &MoveRequest{Name: name})))
	case "exported":
		r.must(r.Snapshots.Holds.Hold(ctx, own.Version(), "export"))
	case "cutting":
		r.must(r.Snapshots.Replace(ctx, []*snapshots.Record{{Volume: id, Cut: 1000 + uint64(id), Name: "next", State: snapshots.Cutting, Size: own.Size, Ranges: 1}}))
	default:
		r.must(r.w.Update(ctx, func(x *metastore.Tx) error {
			v := new(*r.Volumes.any(id))
			switch state {
			case "trash":
				v = r.Trash.moveToTrash(x, v, "")
			case "deleting":
				r.fail("delete") // keeps the record
				v = r.Trash.gone(v)
			case "reconciling":
				v.Restore = Restore{Pending: Restored, UnixMs: 1}
			case "reconciled":
				v.Restore = Restore{UnixMs: 1}
			case "unconfirmed":
				v.NeedsConfirmation = ConfirmAccess
			case "data-gone":
				v.NeedsConfirmation = ConfirmDeleted
			case "truncated":
				v.DataEnd = 2 * v.Size
			case "withheld":
				v.Salvage = Salvage{Number: 1, Withheld: true}
			case "accepted":
				v.Salvage = Salvage{Number: 1}
			case "cloning":
				v.Clone.Work = snapshots.Work{Kind: snapshots.WorkClone, To: other}
			case "rolling-back":
				v.Clone.Work = snapshots.Work{Kind: snapshots.WorkRollback, To: snapshots.OriginOf(name, own)}
			case "flattening":
				v.Clone = snapshots.CloneState{Origin: other, Work: snapshots.Work{Kind: snapshots.WorkFlatten}}
			case "filling":
				v.Clone.Origin = snapshots.Origin{Name: "a@1", Size: v.Size, Ranges: 1, Number: 1, Fill: &snapshots.Fill{Backup: &snapshots.BackupSource{}}}
			case "importing":
				v.Clone.Work = snapshots.Work{Kind: snapshots.WorkImport}
			case "restoring":
				v.Clone.Inbound = snapshots.Inbound{Kind: snapshots.InboundRestore, Owner: 1}
			case "standby":
				v.Clone.Inbound = snapshots.Inbound{Kind: snapshots.InboundStandby, Owner: 1}
			case "ownerless-standby":
				v.Clone.Inbound = snapshots.Inbound{Kind: snapshots.InboundStandby}
			case "clone-source":
				_, err := r.Clones.AddClone(x, own, "clone-of-"+name, "")
				return err
			default:
				return fmt.Errorf("unknown state %q", state)
			}
			r.Volumes.put(x, v)
			return nil
		}))
	}
}

func (r *rig) bind(ctx context.Context, v *VolumeRecord) error {
	return errorOf(r.Targets.Bind(ctx, &BindRequest{Volume: v.Name, Host: testInitiator, Grant: Grant{Name: testInitiator}}))
}

// errorOf returns the last result of a call.
func errorOf(results ...any) error {
	err, _ := results[len(results)-1].(error)
	return err
}

// testOperation is a row of the recorded table.
type testOperation struct {
	name string
	run  func(context.Context, *VolumeRecord) error
}

func (r *rig) operations() []testOperation {
	const target = "iqn.2026-12.dev.ashlar:t"
	r.must(errorOf(r.Targets.Create(r.t.Context(), target, "")))
	// inTurn passes the current record to a method that package restores calls with the turn held.
	inTurn := func(f func(*metastore.Tx, *VolumeRecord) error) func(context.Context, *VolumeRecord) error {
		return func(ctx context.Context, v *VolumeRecord) error {
			return r.w.Update(ctx, func(x *metastore.Tx) error {
				current := r.Inbound.Get(v.ID)
				if current == nil {
					return errors.New("not called")
				}
				return f(x, current)
			})
		}
	}
	return []testOperation{
		{"attach", func(ctx context.Context, v *VolumeRecord) error {
			r.w.RLock()
			binding := r.Targets.get(v.BindingTarget()).Grants[0].Binding.Number
			r.w.RUnlock()
			return errorOf(r.Attachments.Attach(ctx, 1, v.ID, testInitiator, binding, 0, 0))
		}},
		{"map", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Targets.MapLUN(ctx, target, 0, v.Name, MapOptions{}))
		}},
		{"bind", r.bind},
		{"create-same-name", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Volumes.Create(ctx, VolumeSpec{Name: v.Name, Size: 1 << 20}))
		}},
		{"label", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Volumes.Label(ctx, v.Name, map[string]string{"k": "v"}, nil))
		}},
		{"label-as-limited-user", func(ctx context.Context, v *VolumeRecord) error {
			ctx = r.Within(ctx, &Scope{User: "u", Prefix: "db"}, &Subjects{Volumes: []string{v.Name}})
			return errorOf(r.Volumes.Label(ctx, v.Name, map[string]string{"k": "v"}, nil))
		}},
		{"limit", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Volumes.ChangeLimit(ctx, v.Name, func(l qos.Limit) (qos.Limit, error) { return l, nil }))
		}},
		{"rename", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Volumes.Rename(ctx, v.Name, "renamed"))
		}},
		{"resize", func(ctx context.Context, v *VolumeRecord) error { return errorOf(r.Volumes.Resize(ctx, v.Name, 8<<20)) }},
		{"accept", func(ctx context.Context, v *VolumeRecord) error { return errorOf(r.Volumes.Accept(ctx, v.Name)) }},
		{"snapshot", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Snapshots.Create(ctx, &snapshots.CreateRequest{Volumes: []string{v.Name}, Name: "new"}))
		}},
		{"snapshot-for-rollback", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Snapshots.Create(ctx, &snapshots.CreateRequest{Volumes: []string{v.Name}, Name: "new", Rollback: true}))
		}},
		{"delete-snapshot", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Snapshots.Delete(ctx, []string{v.Name}, "s"))
		}},
		{"delete-recovered", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Snapshots.DeleteRecovered(ctx, v.Name))
		}},
		{"schedule", inTurn(func(_ *metastore.Tx, v *VolumeRecord) error {
			if why := r.Snapshots.Schedules.Paused(&snapshots.Schedule{Volumes: []layout.VolumeID{v.ID}}); why != "" {
				return errors.New("paused: " + why)
			}
			return nil
		})},
		{"clone", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Clones.Clone(ctx, &snapshots.CloneRequest{Volume: v.Name, Snapshot: "s", Name: "clone"}))
		}},
		{"rollback", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Clones.Rollback(ctx, rollbackTo(v.Name, "s")))
		}},
		{"flatten", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Clones.Flatten(ctx, v.Name, false, nil))
		}},
		{"move", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Moves.Start(ctx, &MoveRequest{Name: v.Name, DryRun: true}))
		}},
		{"reconcile", func(ctx context.Context, v *VolumeRecord) error {
			r.Reconciler.request(ctx, v.ID)
			if len(r.Volumes.Select(func(o *VolumeRecord) bool { return o.ID == v.ID && o.reconciling() })) == 0 {
				return errors.New("ignored")
			}
			return nil
		}},
		{"receive", inTurn(func(_ *metastore.Tx, v *VolumeRecord) error { return r.Admit(v, OpReceive) })},
		{"adopt", inTurn(func(_ *metastore.Tx, v *VolumeRecord) error { return r.Inbound.AdmitStandby(v) })},
		{"discard", inTurn(r.Inbound.Discard)},
		{"delete", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Trash.Delete(ctx, DeleteRequest{Name: v.Name, WithSnapshots: true}))
		}},
		{"delete-now", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Trash.Delete(ctx, DeleteRequest{Name: v.Name, WithSnapshots: true, Now: true}))
		}},
		{"undelete", func(ctx context.Context, v *VolumeRecord) error {
			return errorOf(r.Trash.Undelete(ctx, v.Name, "", ""))
		}},
		{"purge", func(ctx context.Context, v *VolumeRecord) error { return errorOf(r.Trash.Purge(ctx, v.Name)) }},
		{"write-import", func(ctx context.Context, v *VolumeRecord) error {
			return r.Clones.Imports.Write(ctx, v.ID, nil)
		}},
		{"finish-import", func(ctx context.Context, v *VolumeRecord) error {
			return r.Clones.Imports.Finish(ctx, v.ID)
		}},
	}
}
