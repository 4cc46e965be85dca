package catalog

import (
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// Operation is something that a volume's state may forbid.
type Operation = snapshots.Operation

// The operations other than those of package snapshots.
const (
	// OpAttach gives a gateway the right to serve the volume to a host.
	OpAttach Operation = "attach"
	// OpMap makes the volume a LUN of a target, also for a binding.
	OpMap    Operation = "map"
	OpRename Operation = "rename"
	OpResize Operation = "resize"
	OpAccept Operation = "accept"
	// OpReserve makes the disks keep space for the volume.
	OpReserve Operation = "reserve"
	// OpLimitedUser is any change by a user with a prefix. A job or standby may include volumes outside that prefix.
	OpLimitedUser Operation = "limited-user"
	// OpDelete moves the volume to the trash, and OpDeleteNow bypasses the trash.
	OpDelete    Operation = "delete"
	OpDeleteNow Operation = "delete-now"
	OpUndelete  Operation = "undelete"
	// OpReconcile marks the volume for reconciliation because a copyset contradicts its record.
	OpReconcile Operation = "reconcile"
	// OpBackup starts a backup. It also needs OpReadBackup, and snapshots.OpSnapshot unless the snapshot exists.
	OpBackup Operation = "backup"
	// OpReadBackup lets a worker read a snapshot for a backup.
	OpReadBackup Operation = "read-backup"
	// OpReceive lets a restore or a standby change its volume.
	OpReceive Operation = "receive"
	// OpBecomeStandby turns an ordinary volume into a standby volume, and OpChangeStandby moves one to another standby.
	OpBecomeStandby Operation = "become-standby"
	OpChangeStandby Operation = "change-standby"
	// OpChangeFill repairs or ends a fill.
	OpChangeFill Operation = "change-fill"
	// OpMove starts a move. OpMoveRound lets it take a temporary version, and OpMoveSwitch lets it switch to its copy.
	// On nearly full disks they also depend on the volume's hosts: see move_space.go.
	OpMove       Operation = "move"
	OpMoveRound  Operation = "move-round"
	OpMoveSwitch Operation = "move-switch"
)

// The cells of admissionTable.
const (
	__ = false // allowed
	no = true  // refused
)

// admissionTable says which states of a volume refuse which operations. A volume can be in several states at once, and
// the leftmost one that refuses gives the error. Operations without a row, such as setting labels and limits, are always
// allowed. The trash has no column, because a deleted volume cannot be found by its name.
var admissionTable = map[Operation][]bool{
	//                             dataGone
	//                             |   salvaging
	//                             |   |   reconciling
	//                             |   |   |   cutting
	//                             |   |   |   |   inbound
	//                             |   |   |   |   |   importing
	//                             |   |   |   |   |   |   importSalvaged
	//                             |   |   |   |   |   |   |   cloning
	//                             |   |   |   |   |   |   |   |   rollingBack
	//                             |   |   |   |   |   |   |   |   |   flattening
	//                             |   |   |   |   |   |   |   |   |   |   cloneSource
	//                             |   |   |   |   |   |   |   |   |   |   |   held
	//                             |   |   |   |   |   |   |   |   |   |   |   |   truncated
	//                             |   |   |   |   |   |   |   |   |   |   |   |   |   withheld
	//                             |   |   |   |   |   |   |   |   |   |   |   |   |   |   unconfirmed
	//                             |   |   |   |   |   |   |   |   |   |   |   |   |   |   |   moving
	//                             |   |   |   |   |   |   |   |   |   |   |   |   |   |   |   |   reserved
	//                             |   |   |   |   |   |   |   |   |   |   |   |   |   |   |   |   |   filling
	OpAttach:                     {no, __, __, __, no, __, __, __, __, __, __, __, __, no, no, __, __, __},
	OpMap:                        {__, __, __, __, no, no, __, no, __, __, __, __, __, __, __, __, __, __},
	OpRename:                     {__, __, __, __, no, no, __, no, no, __, __, __, __, __, __, __, __, __},
	OpResize:                     {__, __, no, no, no, no, __, no, no, __, __, __, __, __, __, __, __, __},
	OpReserve:                    {no, __, no, __, no, __, __, __, no, __, __, __, __, __, __, no, __, __},
	OpAccept:                     {no, no, __, __, __, __, __, __, __, __, __, __, __, __, __, __, __, __},
	OpLimitedUser:                {__, __, __, __, no, __, __, __, __, __, __, __, __, __, __, __, __, __},
	OpDelete:                     {__, __, __, no, __, __, __, __, no, __, no, no, __, __, __, __, __, __},
	OpDeleteNow:                  {__, __, __, no, __, __, __, __, __, __, no, no, __, __, __, __, __, __},
	OpUndelete:                   {no, __, __, __, __, __, __, __, __, __, __, __, __, __, __, __, __, __},
	OpReconcile:                  {__, __, __, no, __, __, __, __, __, __, __, __, __, __, __, __, __, __},
	snapshots.OpSnapshot:         {no, __, no, __, no, no, __, no, no, __, __, __, __, __, __, __, __, no},
	snapshots.OpRollbackSnapshot: {no, __, no, __, __, __, __, __, __, __, __, __, __, __, __, __, __, __},
	snapshots.OpDeleteSnapshot:   {__, __, no, __, __, __, __, __, __, __, __, __, __, __, __, __, __, __},
	snapshots.OpSchedule:         {__, __, __, __, no, __, __, __, __, __, __, __, __, no, __, __, __, no},
	snapshots.OpClone:            {no, __, no, __, __, __, __, __, __, __, __, __, __, __, __, __, __, __},
	snapshots.OpRollback:         {no, __, no, __, no, no, __, no, no, __, __, __, no, __, __, __, __, __},
	snapshots.OpFlatten:          {no, __, no, __, no, no, __, no, no, __, __, __, __, __, __, no, __, __},
	snapshots.OpImport:           {__, __, __, __, no, __, no, __, __, __, __, __, __, __, __, __, __, __},
	OpBackup:                     {__, __, __, __, no, no, __, no, no, __, __, __, __, no, __, __, __, no},
	OpReadBackup:                 {__, __, no, __, __, __, __, __, __, __, __, __, __, __, __, __, __, __},
	OpReceive:                    {__, no, no, __, __, __, __, __, __, __, __, __, __, __, __, __, __, __},
	OpBecomeStandby:              {no, no, no, no, no, no, __, no, no, no, __, __, no, __, __, no, no, no},
	OpChangeStandby:              {__, no, no, no, __, __, __, __, __, __, __, __, __, __, __, __, __, __},
	OpChangeFill:                 {no, no, no, __, __, __, __, no, no, __, __, __, __, __, __, __, __, __},
	OpMove:                       {no, no, no, __, no, no, __, no, no, no, __, __, no, no, no, __, no, no},
	OpMoveRound:                  {__, no, no, no, __, __, __, __, no, __, __, __, __, __, __, __, __, __},
	OpMoveSwitch:                 {__, no, no, no, __, __, __, __, no, no, no, no, __, __, __, __, __, __},
}

// volumeStates are the columns of admissionTable. Each returns the refusal if the volume is in that state, and nil otherwise.
var volumeStates = []func(admissionCheck) error{
	admissionCheck.dataGone,
	admissionCheck.salvaging,
	admissionCheck.reconciling,
	admissionCheck.cutting,
	admissionCheck.inbound,
	admissionCheck.importing,
	admissionCheck.importSalvaged,
	admissionCheck.cloning,
	admissionCheck.rollingBack,
	admissionCheck.flattening,
	admissionCheck.cloneSource,
	admissionCheck.held,
	admissionCheck.truncated,
	admissionCheck.withheld,
	admissionCheck.unconfirmed,
	admissionCheck.moving,
	admissionCheck.reserved,
	admissionCheck.filling,
}

// Admit returns an error if the state of a volume forbids an operation. The caller holds the turn or the lock.
func (cat *Catalog) Admit(v *VolumeRecord, op Operation) error {
	refusedIn := admissionTable[op]
	for column, state := range volumeStates {
		if !refusedIn[column] {
			continue
		}
		if err := state(admissionCheck{cat, v, op}); err != nil {
			return err
		}
	}
	return nil
}

// admissionCheck is an operation on a volume. Its methods are the volumeStates. They use op only to word the refusal.
type admissionCheck struct {
	cat *Catalog
	v   *VolumeRecord
	op  Operation
}

func (a admissionCheck) dataGone() error {
	switch {
	case a.v.NeedsConfirmation != ConfirmDeleted:
		return nil
	case a.op == OpAccept:
		return apierr.New(apierr.Precondition, "volume %q was deleted after the metadata backup was taken, and its data is gone: "+
			"delete it (ashlar volume delete %[1]s --now)", a.v.Name)
	}
	return apierr.New(apierr.Precondition, "volume %q was permanently deleted after the metadata backup was taken, and its data is gone", a.v.Name)
}

func (a admissionCheck) salvaging() error {
	switch {
	case !slices.ContainsFunc(a.v.copysets(), a.cat.o.Salvaging):
		return nil
	case a.op == OpAccept:
		return apierr.New(apierr.Precondition, "volume %q is still being salvaged: accept it when that has finished (ashlar cluster tasks)", a.v.Name)
	}
	return apierr.New(apierr.Precondition, "volume %q is being salvaged: wait for that to finish (ashlar cluster tasks)", a.v.Name)
}

func (a admissionCheck) reconciling() error {
	if !a.v.reconciling() {
		return nil
	}
	return errReconciling(a.v)
}

func errReconciling(v *VolumeRecord) error {
	return apierr.New(apierr.Precondition, "volume %q is being compared with its copysets after a metadata restore: try again in a moment, "+
		"or see ashlar cluster status", v.Name)
}

func (a admissionCheck) cutting() error {
	if a.cat.Snapshots.Summary(a.v.ID).Cutting == 0 {
		return nil
	}
	return cuttingError{apierr.New(apierr.Precondition, "a snapshot of volume %q is being taken: try again in a moment", a.v.Name)}
}

// inbound is the state of a standby volume, and of one that is being restored from a backup.
func (a admissionCheck) inbound() error {
	in := a.v.Clone.Inbound
	switch {
	case in.Kind == "":
		return nil
	case a.op == OpLimitedUser:
		return apierr.New(apierr.Precondition, "volume %q is a standby or is being restored: "+
			"wait for that to end, or ask an operator without a prefix", a.v.Name)
	case a.op == snapshots.OpSchedule && in.Kind == snapshots.InboundStandby:
		return apierr.New(apierr.Precondition, "volume %s is a standby volume", a.v.Name)
	case a.op == snapshots.OpSchedule:
		return apierr.New(apierr.Precondition, "volume %s is being restored", a.v.Name)
	}
	return in.Refusal(a.v.Name)
}

func (a admissionCheck) importing() error {
	if !a.v.importing() {
		return nil
	}
	return apierr.New(apierr.Precondition, "the import of volume %q has not finished: "+
		"wait for it, or delete the volume if the import command is no longer running", a.v.Name)
}

// importSalvaged is the state of an import whose acknowledged writes may be missing.
func (a admissionCheck) importSalvaged() error {
	if !a.v.importing() || a.v.Salvage.Number == 0 {
		return nil
	}
	return apierr.New(apierr.Precondition, "a salvage may have lost part of the import of volume %q: "+
		"delete the volume (ashlar volume delete %[1]s), and import it again", a.v.Name)
}

func (a admissionCheck) cloning() error {
	if a.v.Clone.Work.Kind != snapshots.WorkClone {
		return nil
	}
	return apierr.New(apierr.Precondition, "the clone of volume %q is in progress: see ashlar volume show %[1]s", a.v.Name)
}

func (a admissionCheck) rollingBack() error {
	switch {
	case a.v.Clone.Work.Kind != snapshots.WorkRollback:
		return nil
	case a.op == OpDelete:
		return errSnapshotInUse(a.v)
	}
	return apierr.New(apierr.Precondition, "the rollback of volume %q is in progress: see ashlar volume show %[1]s", a.v.Name)
}

func (a admissionCheck) flattening() error {
	if a.v.Clone.Work.Kind != snapshots.WorkFlatten {
		return nil
	}
	return apierr.New(apierr.Precondition, "volume %q is being flattened: wait for that (ashlar volume flatten %[1]s --wait)", a.v.Name)
}

// cloneSource is the state of a volume while another one is being cloned, rolled back or filled from it.
func (a admissionCheck) cloneSource() error {
	users := 0
	for _, count := range a.cat.awaited[a.v.CopyID()] {
		users += count
	}
	for _, b := range a.v.Clone.Awaited(a.v.CopyID()) {
		if b.Volume == a.v.CopyID() {
			users--
		}
	}
	if users <= 0 {
		return nil
	}
	return errSnapshotInUse(a.v)
}

func errSnapshotInUse(v *VolumeRecord) error {
	return apierr.New(apierr.Precondition, "a clone, rollback or fill from a snapshot of volume %q is in progress: %s", v.Name, snapshots.AwaitUsers)
}

// held is the state of a volume while an export or a job needs one of its snapshots.
func (a admissionCheck) held() error { return a.cat.Snapshots.Holds.Unheld(a.v.ID) }

// truncated is the state of a volume whose restored record has too small a size.
func (a admissionCheck) truncated() error {
	switch {
	case !snapshots.Truncated(a.v.Size, a.v.DataEnd):
		return nil
	case a.op == snapshots.OpRollback:
		return apierr.New(apierr.Precondition, "volume %q has data beyond its size, which this rollback would lose: "+
			"enlarge the volume first (ashlar volume resize %[1]s --size %dKiB)", a.v.Name, a.v.DataEnd>>10)
	}
	return apierr.New(apierr.Precondition, "volume %q has data beyond its size: "+
		"enlarge it first (ashlar volume resize %[1]s --size %dKiB)", a.v.Name, a.v.DataEnd>>10)
}

// withheld is the state from the start of a salvage until the volume is accepted.
func (a admissionCheck) withheld() error {
	switch {
	case !a.v.Withheld():
		return nil
	case a.op == snapshots.OpSchedule:
		return apierr.New(apierr.Precondition, "volume %s has not been accepted after a salvage", a.v.Name)
	case a.op == OpBackup:
		return apierr.New(apierr.Precondition, "volume %q has been salvaged, and a new backup could replace newer data in the latest one or in a standby: "+
			"accept the volume first (ashlar volume accept %[1]s)", a.v.Name)
	}
	return errNotAccepted(a.v)
}

// unconfirmed is the state from a metadata restore until the volume is accepted, if a host may have been fenced.
func (a admissionCheck) unconfirmed() error {
	if a.v.NeedsConfirmation == "" {
		return nil
	}
	return errNotAccepted(a.v)
}

func errNotAccepted(v *VolumeRecord) error {
	return apierr.New(apierr.Precondition, "volume %q must be accepted first (ashlar volume accept %[1]s)", v.Name)
}

func (a admissionCheck) moving() error {
	if !a.v.Move.Running() {
		return nil
	}
	return apierr.New(apierr.Precondition, "volume %q is being moved: wait for that (ashlar volume move %[1]s --wait), "+
		"or cancel it (ashlar volume move %[1]s --cancel)", a.v.Name)
}

// reserved is the state of a volume whose space the disks keep. Moves and standbys take versions that no reservation covers.
func (a admissionCheck) reserved() error {
	if !a.v.Reserved() {
		return nil
	}
	return apierr.New(apierr.Precondition, "volume %q is reserved: make it thin for now (ashlar volume set %[1]s --reserve=false)", a.v.Name)
}

// filling is the state of a volume with unfilled blocks, which a snapshot would lack.
func (a admissionCheck) filling() error {
	switch {
	case !a.v.Clone.Filling():
		return nil
	case a.op == snapshots.OpSchedule:
		return apierr.New(apierr.Precondition, "volume %s is being filled, so new writes have no snapshot or backup yet", a.v.Name)
	}
	return apierr.New(apierr.Precondition, "volume %q is being filled: wait for that (ashlar volume fill %[1]s --wait)", a.v.Name)
}
