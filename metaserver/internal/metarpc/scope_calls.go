package metarpc

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// limitedCall says how a call of a limited user is checked.
type limitedCall struct {
	// subjects returns the volumes that a request refers to, all of which must be in the user's scope.
	subjects func(request any) catalog.Subjects
	// filter removes everything about other volumes from a reply, or rejects it.
	filter func(f replyFilter, reply any) error
	// refused returns the name of a field that a limited user may not set, or "". It may be nil.
	refused func(request any) string
}

// limitedCalls has the calls that a user with a prefix may make, if the user's role permits them too. All others are
// refused. Only unary calls can be listed. TestLimitedCallsAreClassified fails for a new call until it is either here or
// in that test's list.
var limitedCalls = map[string]limitedCall{
	metav1.Admin_CreateVolume_FullMethodName:   allow(newVolume, replyFilter.volume),
	metav1.Admin_ListVolumes_FullMethodName:    allow(noVolume, replyFilter.volumes),
	metav1.Admin_ShowVolume_FullMethodName:     allow(byName, replyFilter.volume),
	metav1.Admin_ResizeVolume_FullMethodName:   allow(byName, replyFilter.volume),
	metav1.Admin_ReserveVolume_FullMethodName:  allow(byName, replyFilter.volume),
	metav1.Admin_LimitVolume_FullMethodName:    allow(byName, replyFilter.volume),
	metav1.Admin_LabelVolume_FullMethodName:    allow(byName, replyFilter.volume),
	metav1.Admin_FlattenVolume_FullMethodName:  allow(byName, replyFilter.volume),
	metav1.Admin_RollbackVolume_FullMethodName: allow(byName, replyFilter.volume),
	metav1.Admin_RenameVolume_FullMethodName: allow(func(r *metav1.RenameVolumeRequest) catalog.Subjects {
		return catalog.Subjects{Volumes: []string{r.GetName()}, NewName: r.GetNewName()}
	}, replyFilter.volume),
	metav1.Admin_CloneVolume_FullMethodName: allow(func(r *metav1.CloneVolumeRequest) catalog.Subjects {
		return catalog.Subjects{Volumes: []string{r.GetVolume()}, NewName: r.GetName()}
	}, replyFilter.volume),
	metav1.Admin_CloneVolumes_FullMethodName: allow(func(r *metav1.CloneVolumesRequest) (s catalog.Subjects) {
		for _, c := range r.GetClones() {
			s.Volumes, s.NewNames = append(s.Volumes, c.GetVolume()), append(s.NewNames, c.GetName())
		}
		return s
	}, replyFilter.changedVolumes),
	metav1.Admin_RollbackVolumes_FullMethodName: allow(func(r *metav1.RollbackVolumesRequest) (s catalog.Subjects) {
		for _, v := range r.GetVolumes() {
			s.Volumes = append(s.Volumes, v.GetName(), v.GetSnapshotVolume())
		}
		return s
	}, replyFilter.changedVolumes),
	metav1.Admin_DeleteVolume_FullMethodName: allow(func(r *metav1.DeleteVolumeRequest) catalog.Subjects {
		if r.GetDeleted() != "" {
			return catalog.Subjects{Trashed: r.GetDeleted()}
		}
		return byName(r)
	}, unfiltered),
	metav1.Admin_UndeleteVolume_FullMethodName: allow(func(r *metav1.UndeleteVolumeRequest) catalog.Subjects {
		return catalog.Subjects{Trashed: r.GetVolume(), NewName: r.GetNewName()}
	}, replyFilter.volume),

	metav1.Admin_ShowVolumeReservation_FullMethodName:  allow(byName, unfiltered),
	metav1.Admin_ClearVolumeReservation_FullMethodName: allow(byName, unfiltered), // the user can bind a host that sends CLEAR too

	metav1.Admin_CreateSnapshot_FullMethodName: allow(byVolumes, replyFilter.createdSnapshots),
	metav1.Admin_ListSnapshots_FullMethodName:  allow(byVolume, replyFilter.snapshots),
	metav1.Admin_ShowSnapshot_FullMethodName:   allow(byVolume, replyFilter.snapshot),
	metav1.Admin_DeleteSnapshot_FullMethodName: allow(byVolumes, unfiltered).unless(forcedDeletion),
	metav1.Admin_ListSchedules_FullMethodName:  allow(byVolume, replyFilter.schedules),
	metav1.Admin_DiffSnapshots_FullMethodName:  allow(byID, unfiltered),

	metav1.Admin_ReadSnapshot_FullMethodName: allow(byID, unfiltered),
	metav1.Admin_BeginImport_FullMethodName:  allow(newVolume, replyFilter.volume),
	metav1.Admin_WriteImport_FullMethodName:  allow(byID, unfiltered),
	metav1.Admin_FinishImport_FullMethodName: allow(byID, replyFilter.volume),
	metav1.Admin_OpenTransfer_FullMethodName: allow(byID, unfiltered), // stillPermitted checks each use of the ticket

	metav1.Admin_BindVolume_FullMethodName:      allow(bindings, unfiltered),
	metav1.Admin_UnbindVolume_FullMethodName:    allow(bindings, unfiltered),
	metav1.Admin_ShowHostSecrets_FullMethodName: allow(noVolume, unfiltered), // the handler checks the target
	metav1.Admin_ListTargets_FullMethodName:     allow(noVolume, replyFilter.targets),
	metav1.Admin_ShowTarget_FullMethodName:      allow(noVolume, replyFilter.target),
	metav1.Admin_ListSessions_FullMethodName:    allow(noVolume, replyFilter.sessions),
	metav1.Admin_ListGateways_FullMethodName:    allow(noVolume, replyFilter.gateways),

	metav1.Admin_ShowFigures_FullMethodName:  allow(byVolume, replyFilter.statistics), // it adds up only the scope's volumes
	metav1.Admin_ListPools_FullMethodName:    allow(noVolume, unfiltered),
	metav1.Admin_ShowPool_FullMethodName:     allow(noVolume, unfiltered),
	metav1.Admin_ListCopysets_FullMethodName: allow(noVolume, replyFilter.copysets),
	metav1.Admin_ShowAwaited_FullMethodName:  allow(noVolume, unfiltered), // it finds only the user's own calls

	metav1.Trust_ShowTrust_FullMethodName:   allow(noVolume, replyFilter.trust),
	metav1.Trust_ShowCaller_FullMethodName:  allow(noVolume, unfiltered),
	metav1.Trust_SetPassword_FullMethodName: allow(noVolume, unfiltered),
	metav1.Trust_SignIn_FullMethodName:      allow(noVolume, unfiltered),
	metav1.Trust_SignOut_FullMethodName:     allow(noVolume, unfiltered),

	// Without a volume, clients use this call to find the active metaserver.
	metav1.Node_ShowReservations_FullMethodName: allow(noVolume, unfiltered).unless(func(request any) string {
		if request.(*metav1.ShowReservationsRequest).GetVolume() != 0 {
			return "volume"
		}
		return ""
	}),
}

// allow returns the rule for a call with requests of type Q and replies of type A.
func allow[Q, A any](subjects func(Q) catalog.Subjects, filter func(replyFilter, A) error) limitedCall {
	return limitedCall{
		subjects: func(request any) catalog.Subjects { return subjects(request.(Q)) },
		filter:   func(f replyFilter, reply any) error { return filter(f, reply.(A)) },
	}
}

func (c limitedCall) unless(refused func(request any) string) limitedCall {
	c.refused = refused
	return c
}

// forcedDeletion refuses force, which would fail a backup job of several volumes, and the repair after a metadata restore.
func forcedDeletion(request any) string {
	switch r := request.(*metav1.DeleteSnapshotRequest); {
	case r.GetForce():
		return "force"
	case r.GetUnrecorded():
		return "unrecorded"
	}
	return ""
}

func noVolume(any) catalog.Subjects { return catalog.Subjects{} }

func newVolume(r *metav1.CreateVolumeRequest) catalog.Subjects {
	return catalog.Subjects{NewName: r.GetName()}
}

func byName(r interface{ GetName() string }) catalog.Subjects {
	return catalog.Subjects{Volumes: []string{r.GetName()}}
}

func byVolume(r interface{ GetVolume() string }) catalog.Subjects {
	return catalog.Subjects{Volumes: []string{r.GetVolume()}}
}

func byVolumes(r interface{ GetVolumes() []string }) catalog.Subjects {
	return catalog.Subjects{Volumes: r.GetVolumes()}
}

func byID(r interface{ GetVolumeId() uint64 }) catalog.Subjects {
	return catalog.Subjects{IDs: []layout.VolumeID{layout.VolumeID(r.GetVolumeId())}}
}

func bindings(r interface{ GetVolume() string }) catalog.Subjects {
	return catalog.Subjects{Volumes: []string{r.GetVolume()}, Binds: true}
}
