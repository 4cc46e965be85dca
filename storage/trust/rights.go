package trust

import (
	"fmt"
	"slices"
	"strings"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
)

// Role is a role of a machine.
type Role string

// The roles of machines.
const (
	Metaserver  Role = "metaserver"
	Chunkserver Role = "chunkserver"
	Gateway     Role = "gateway"
	Worker      Role = "worker"
)

// Roles are the roles of a machine by default. Together they permit everything: see Machine.Runs.
var Roles = []Role{Metaserver, Chunkserver, Gateway}

// AllRoles are all roles.
var AllRoles = []Role{Metaserver, Chunkserver, Gateway, Worker}

// ParseRoles parses role names.
func ParseRoles(names []string) ([]Role, error) {
	var roles []Role
	for _, r := range AllRoles { // in this order, each once
		if slices.Contains(names, string(r)) {
			roles = append(roles, r)
		}
	}
	for _, n := range names {
		if !slices.Contains(AllRoles, Role(n)) {
			return nil, fmt.Errorf("%q is not a machine role: use metaserver, chunkserver, gateway or worker", n)
		}
	}
	if len(roles) == 0 {
		return nil, fmt.Errorf("a machine needs a role: metaserver, chunkserver, gateway or worker")
	}
	return roles, nil
}

// Rank is the role of a user. Each rank includes the permissions of the lower ones.
type Rank uint8

// The ranks.
const (
	// NoRank is the rank of a caller without a token.
	NoRank Rank = iota
	Viewer
	Operator
	Admin
)

var ranks = []string{"none", "viewer", "operator", "admin"}

func (r Rank) String() string { return ranks[min(int(r), len(ranks)-1)] }

// ParseRank parses the name of a rank.
func ParseRank(name string) (Rank, error) {
	if i := slices.Index(ranks, name); i > int(NoRank) {
		return Rank(i), nil
	}
	return NoRank, fmt.Errorf("%q is not a user role: use viewer, operator or admin", name)
}

// Right says who may call a method.
type Right struct {
	// Machines are the permitted machine roles. The role metaserver may do everything, because root on such a machine
	// has access to etcd anyway.
	Machines []Role
	// Least is the lowest permitted user rank. NoRank excludes all users.
	Least Rank
	// BySecret means that the method itself checks a secret in the request.
	BySecret bool
	// Always enforces the right in a mixed cluster too. Otherwise an anonymous caller could create a token and keep its
	// access after the cluster is closed.
	Always bool
}

var (
	view, operate, admin = Right{Least: Viewer}, Right{Least: Operator}, Right{Least: Admin}
	bySecret             = Right{BySecret: true}
	chunkservers         = Right{Machines: []Role{Chunkserver}}
	gateways             = Right{Machines: []Role{Gateway}}
	workers              = Right{Machines: []Role{Worker}, Always: true}
	machines             = Right{Machines: []Role{Chunkserver, Gateway, Worker}, Always: true}
	readers              = Right{Machines: []Role{Worker}}
	writers              = Right{Machines: []Role{Gateway, Worker}}
	keys                 = Right{Least: Admin, Always: true}
	users                = Right{Least: Viewer, Always: true}
	metaservers          = Right{Machines: []Role{Metaserver}}
	metaserversAlways    = Right{Machines: []Role{Metaserver}, Always: true}
)

// methods is the permission table for gRPC methods. A method without an entry is refused.
var methods = map[string]Right{
	metav1.Admin_ListVolumes_FullMethodName:      view,
	metav1.Admin_ShowVolume_FullMethodName:       view,
	metav1.Admin_ListTargets_FullMethodName:      view,
	metav1.Admin_ShowTarget_FullMethodName:       view,
	metav1.Admin_ListSessions_FullMethodName:     view,
	metav1.Admin_ClusterStatus_FullMethodName:    view,
	metav1.Admin_ShowFigures_FullMethodName:      view,
	metav1.Admin_ClusterSpace_FullMethodName:     view,
	metav1.Admin_ListTasks_FullMethodName:        view,
	metav1.Admin_ListEvents_FullMethodName:       view,
	metav1.Admin_ListIncidents_FullMethodName:    view,
	metav1.Admin_ListChannels_FullMethodName:     view,
	metav1.Admin_ListPools_FullMethodName:        view,
	metav1.Admin_ShowPool_FullMethodName:         view,
	metav1.Admin_ListChunkservers_FullMethodName: view,
	metav1.Admin_ShowChunkserver_FullMethodName:  view,
	metav1.Admin_ListGateways_FullMethodName:     view,
	metav1.Admin_ListCopysets_FullMethodName:     view,
	metav1.Admin_ShowCopyset_FullMethodName:      view,
	metav1.Admin_PlanSalvage_FullMethodName:      view,
	metav1.Admin_CheckStop_FullMethodName:        view,
	metav1.Admin_ShowAwaited_FullMethodName:      view,
	metav1.Admin_UpgradeStatus_FullMethodName:    view,
	metav1.Admin_PlanUpgrade_FullMethodName:      view,
	metav1.Admin_ListSnapshots_FullMethodName:    view,
	metav1.Admin_ShowSnapshot_FullMethodName:     view,
	metav1.Admin_ListSchedules_FullMethodName:    view,
	metav1.Admin_DiffSnapshots_FullMethodName:    view,

	metav1.Admin_CreateVolume_FullMethodName:     operate,
	metav1.Admin_ResizeVolume_FullMethodName:     operate,
	metav1.Admin_DeleteVolume_FullMethodName:     operate,
	metav1.Admin_UndeleteVolume_FullMethodName:   operate,
	metav1.Admin_RenameVolume_FullMethodName:     operate,
	metav1.Admin_ReserveVolume_FullMethodName:    operate,
	metav1.Admin_LimitVolume_FullMethodName:      operate,
	metav1.Admin_AcceptVolume_FullMethodName:     operate,
	metav1.Admin_LabelVolume_FullMethodName:      operate,
	metav1.Admin_BindVolume_FullMethodName:       operate,
	metav1.Admin_UnbindVolume_FullMethodName:     operate,
	metav1.Admin_CreateTarget_FullMethodName:     operate,
	metav1.Admin_DeleteTarget_FullMethodName:     operate,
	metav1.Admin_MapLUN_FullMethodName:           operate,
	metav1.Admin_MapVolumes_FullMethodName:       operate,
	metav1.Admin_AllowHosts_FullMethodName:       operate,
	metav1.Admin_ShowHostSecrets_FullMethodName:  operate,
	metav1.Admin_UnmapLUN_FullMethodName:         operate,
	metav1.Admin_AllowInitiator_FullMethodName:   operate,
	metav1.Admin_DenyInitiator_FullMethodName:    operate,
	metav1.Admin_RedirectTarget_FullMethodName:   operate,
	metav1.Admin_DrainChunkserver_FullMethodName: operate,
	metav1.Admin_DrainMachine_FullMethodName:     operate,
	metav1.Admin_SetMaintenance_FullMethodName:   operate,
	metav1.Admin_ReplacePeer_FullMethodName:      operate,
	metav1.Admin_CreateSnapshot_FullMethodName:   operate,
	metav1.Admin_DeleteSnapshot_FullMethodName:   operate,
	metav1.Admin_SetSchedule_FullMethodName:      operate,
	metav1.Admin_CloneVolume_FullMethodName:      operate,
	metav1.Admin_FlattenVolume_FullMethodName:    operate,
	metav1.Admin_MoveVolume_FullMethodName:       operate,
	metav1.Admin_RollbackVolume_FullMethodName:   operate,
	metav1.Admin_CloneVolumes_FullMethodName:     operate,
	metav1.Admin_RollbackVolumes_FullMethodName:  operate,
	metav1.Admin_BeginImport_FullMethodName:      operate,
	metav1.Admin_WriteImport_FullMethodName:      operate,
	metav1.Admin_FinishImport_FullMethodName:     operate,
	metav1.Admin_ReadSnapshot_FullMethodName:     operate, // an operator can give a volume to any host too

	metav1.Admin_ShowVolumeReservation_FullMethodName:  view,
	metav1.Admin_ClearVolumeReservation_FullMethodName: operate, // an operator can bind a host that sends CLEAR too

	metav1.Admin_ListDisks_FullMethodName:  view,
	metav1.Admin_AddDisk_FullMethodName:    admin,
	metav1.Admin_RemoveDisk_FullMethodName: admin,

	metav1.Admin_RemoveChunkserver_FullMethodName:    admin,
	metav1.Admin_CreatePool_FullMethodName:           admin,
	metav1.Admin_SetPool_FullMethodName:              admin,
	metav1.Admin_DeletePool_FullMethodName:           admin,
	metav1.Admin_RemoveGateway_FullMethodName:        admin,
	metav1.Admin_RemoveMetaserver_FullMethodName:     admin,
	metav1.Admin_Salvage_FullMethodName:              admin,
	metav1.Admin_ShutdownCluster_FullMethodName:      keys,
	metav1.Admin_FinishUpgrade_FullMethodName:        admin,
	metav1.Admin_FinishOfflineUpgrade_FullMethodName: admin,
	metav1.Admin_StartUpgrade_FullMethodName:         admin,
	metav1.Admin_PauseUpgrade_FullMethodName:         admin,
	metav1.Admin_ResumeUpgrade_FullMethodName:        admin,
	metav1.Admin_CancelUpgrade_FullMethodName:        admin,
	metav1.Admin_CollectFiles_FullMethodName:         admin,
	metav1.Admin_Backup_FullMethodName:               admin,
	metav1.Admin_Restore_FullMethodName:              admin,

	// An anonymous caller in a mixed cluster could otherwise keep receiving alarms after the cluster is closed.
	metav1.Admin_AddChannel_FullMethodName:    keys,
	metav1.Admin_RemoveChannel_FullMethodName: keys,
	metav1.Admin_TestChannel_FullMethodName:   keys,

	metav1.Admin_OpenTransfer_FullMethodName: operate,

	// These make workers connect to an address of the caller's choice, or change where a fill's credentials go.
	metav1.Admin_ScanLuns_FullMethodName:         keys,
	metav1.Admin_CreateFromLuns_FullMethodName:   keys,
	metav1.Admin_ReleaseLuns_FullMethodName:      keys,
	metav1.Admin_ChangeFill_FullMethodName:       keys,
	metav1.Admin_AddRepository_FullMethodName:    keys,
	metav1.Admin_UpdateRepository_FullMethodName: keys,
	metav1.Admin_ListRepositories_FullMethodName: view,
	metav1.Admin_RemoveRepository_FullMethodName: keys,
	metav1.Admin_ListWorkers_FullMethodName:      view,
	metav1.Admin_ListJobs_FullMethodName:         view,
	metav1.Admin_ShowJob_FullMethodName:          view,
	metav1.Admin_CancelJob_FullMethodName:        operate,
	metav1.Admin_CreateBackup_FullMethodName:     operate,
	metav1.Admin_ListBackups_FullMethodName:      view,
	metav1.Admin_ShowBackup_FullMethodName:       view,
	metav1.Admin_VerifyBackup_FullMethodName:     operate,
	metav1.Admin_DeleteBackup_FullMethodName:     keys,
	metav1.Admin_PruneRepository_FullMethodName:  admin,
	metav1.Admin_RestoreBackup_FullMethodName:    operate,
	metav1.Admin_RestoreLive_FullMethodName:      operate,
	metav1.Admin_CreateStandby_FullMethodName:    operate,
	metav1.Admin_ListStandbys_FullMethodName:     view,
	metav1.Admin_TestStandby_FullMethodName:      operate,
	metav1.Admin_PromoteStandby_FullMethodName:   operate,
	metav1.Admin_DeleteStandby_FullMethodName:    operate,
	metav1.Admin_RecoverCluster_FullMethodName:   keys,

	metav1.Admin_ListOrphanedBackups_FullMethodName:   view,
	metav1.Admin_DeleteOrphanedBackups_FullMethodName: keys,

	metav1.Node_ReportWorker_FullMethodName:    workers,
	metav1.Node_ReportFills_FullMethodName:     workers,
	metav1.Node_ClaimWork_FullMethodName:       workers,
	metav1.Node_FinishClaim_FullMethodName:     workers,
	metav1.Node_ShowRoutes_FullMethodName:      workers,
	metav1.Node_ResolveTransfer_FullMethodName: workers,

	metav1.Node_RegisterChunkserver_FullMethodName:        chunkservers,
	metav1.Node_ChunkserverHeartbeat_FullMethodName:       chunkservers,
	metav1.Node_FetchRecords_FullMethodName:               chunkservers,
	metav1.Node_RegisterGateway_FullMethodName:            gateways,
	metav1.Node_RegisterUnannouncedGateway_FullMethodName: gateways,
	metav1.Node_GatewayHeartbeat_FullMethodName:           gateways,
	metav1.Node_ReportSessions_FullMethodName:             gateways,
	metav1.Node_ShareLimits_FullMethodName:                gateways,
	metav1.Node_WatchExports_FullMethodName:               gateways,
	metav1.Node_Attach_FullMethodName:                     gateways,
	metav1.Node_Number_FullMethodName:                     gateways,
	metav1.Node_Reserve_FullMethodName:                    gateways,
	metav1.Node_ShowReservations_FullMethodName:           gateways,
	metav1.Node_AwaitReset_FullMethodName:                 gateways,
	metav1.Node_ResetAwaited_FullMethodName:               gateways,

	metav1.Trust_Init_FullMethodName:              bySecret, // it needs a proof of the seal key
	metav1.Trust_Join_FullMethodName:              bySecret, // it needs the secret of an invitation
	metav1.Trust_CheckJoin_FullMethodName:         bySecret, // it needs that secret, or the certificate of a machine
	metav1.Trust_Renew_FullMethodName:             machines,
	metav1.Trust_Follow_FullMethodName:            machines,
	metav1.Trust_ReportMachine_FullMethodName:     machines,
	metav1.Trust_CheckReboot_FullMethodName:       machines,
	metav1.Trust_ReportDisks_FullMethodName:       machines,
	metav1.Trust_SendFiles_FullMethodName:         machines,
	metav1.Trust_ShowTrust_FullMethodName:         view,
	metav1.Trust_ListMachines_FullMethodName:      view,
	metav1.Trust_SetTrust_FullMethodName:          keys,
	metav1.Trust_RotateAuthority_FullMethodName:   keys,
	metav1.Trust_RotateSealKey_FullMethodName:     keys,
	metav1.Trust_ShowSealKey_FullMethodName:       keys,
	metav1.Trust_ExportRecoveryKey_FullMethodName: keys,
	metav1.Trust_InviteMachine_FullMethodName:     keys,
	metav1.Trust_RemoveMachine_FullMethodName:     keys,
	metav1.Trust_CreateUser_FullMethodName:        keys,
	metav1.Trust_SetUser_FullMethodName:           keys,
	metav1.Trust_RotateToken_FullMethodName:       keys,
	metav1.Trust_SetQuota_FullMethodName:          keys,
	metav1.Trust_ListUsers_FullMethodName:         keys,
	metav1.Trust_RemoveUser_FullMethodName:        keys,
	metav1.Trust_SetPassword_FullMethodName:       users,    // of another user: only admins
	metav1.Trust_SignIn_FullMethodName:            bySecret, // it needs a password or a token
	metav1.Trust_SignOut_FullMethodName:           users,
	metav1.Trust_ShowCaller_FullMethodName:        view,
	metav1.Trust_ListAudit_FullMethodName:         admin,

	metav1.Trust_ConfirmRecoveryKey_FullMethodName: keys,

	metav1.Trust_CreateDiskKey_FullMethodName:  {Machines: []Role{Chunkserver}, Least: Admin, Always: true}, // with a key: see Method
	metav1.Trust_DiskPassphrase_FullMethodName: bySecret,                                                    // like CheckJoin, with the role chunkserver

	workerv1.Transfer_Read_FullMethodName:  bySecret, // it needs a ticket
	workerv1.Transfer_Write_FullMethodName: bySecret,
	workerv1.Fill_Fetch_FullMethodName:     gateways,
	workerv1.San_Scan_FullMethodName:       metaserversAlways, // a worker connects to an address of the caller's choice
	workerv1.San_Reserve_FullMethodName:    metaserversAlways,
	workerv1.San_Release_FullMethodName:    metaserversAlways,

	raftv1.Raft_ReadBlocks_FullMethodName:   chunkservers,
	raftv1.Raft_CheckRemoval_FullMethodName: chunkservers,

	chunkv1.Presence_ShowPresence_FullMethodName:   metaservers,
	chunkv1.Versions_ReadVersion_FullMethodName:    readers,
	chunkv1.Versions_DiffVersions_FullMethodName:   readers,
	chunkv1.Versions_CountVersions_FullMethodName:  metaservers,
	chunkv1.Versions_InspectCopyset_FullMethodName: metaservers,
	chunkv1.Versions_ListChunks_FullMethodName:     readers,
	chunkv1.Versions_Pace_FullMethodName:           readers,
	chunkv1.Versions_ListLost_FullMethodName:       readers,

	// Metaservers forward these calls to chunkservers. A request that starts work needs an operator: see Method.
	chunkv1.Scrub_Scrub_FullMethodName:  view,
	chunkv1.Scrub_Digest_FullMethodName: view,
}

// operations is the permission table for the operations of a chunk stream.
var operations = map[chunkv1.Op]Right{
	chunkv1.Op_OP_READ:              gateways,
	chunkv1.Op_OP_WRITE:             writers,
	chunkv1.Op_OP_DISCARD:           writers,
	chunkv1.Op_OP_WRITE_ZEROES:      writers,
	chunkv1.Op_OP_COMPARE_AND_WRITE: gateways,
	chunkv1.Op_OP_ALLOCATION:        gateways,
	chunkv1.Op_OP_RAISE:             gateways,
	chunkv1.Op_OP_OPEN:              metaservers,
	chunkv1.Op_OP_RAISE_ACCESS:      metaservers,
	chunkv1.Op_OP_DELETE_VOLUME:     metaservers,
	chunkv1.Op_OP_HOLD:              metaservers,
	chunkv1.Op_OP_KEEP:              metaservers,
	chunkv1.Op_OP_DROP:              metaservers,
	chunkv1.Op_OP_REBASE:            metaservers,
	chunkv1.Op_OP_DETACH:            metaservers,
	chunkv1.Op_OP_FILL:              metaservers,
	chunkv1.Op_OP_LOSE:              metaservers,
	chunkv1.Op_OP_PAUSE:             metaservers,
	chunkv1.Op_OP_SEAL:              metaservers,
	chunkv1.Op_OP_DESCRIBE:          metaservers,
	chunkv1.Op_OP_SUPPLY:            readers,
	chunkv1.Op_OP_CONFIRM_LEADER:    writers,
	chunkv1.Op_OP_FIND_CHUNKS:       writers,
}

// Method returns the right needed for a request to a gRPC method, or nil for an unknown method. request may be nil.
func Method(name string, request any) *Right {
	r, ok := methods[name]
	if !ok {
		return nil
	}
	if q, ok := request.(interface{ GetStart() bool }); ok && q.GetStart() && r.Least == Viewer {
		r = operate
	}
	if q, ok := request.(*metav1.DrainChunkserverRequest); ok && q.GetRemove() {
		r = methods[metav1.Admin_RemoveChunkserver_FullMethodName]
	}
	if q, ok := request.(*metav1.CreateDiskKeyRequest); ok && len(q.GetSecret()) > 0 {
		r = keys
	}
	if q, ok := request.(*metav1.ShowReservationsRequest); ok && q.GetVolume() == 0 { // it only finds the active metaserver
		r = Right{Machines: AllRoles, Least: Viewer}
	}
	return &r
}

// Operation returns the right for an operation of a chunk stream, nil for an unknown one.
func Operation(op chunkv1.Op) *Right {
	if r, ok := operations[op]; ok {
		return &r
	}
	return nil
}

// Etcd returns the right for a connection to the embedded etcd.
func Etcd() *Right { return new(metaservers) }

// Allows reports whether a machine or a user has the right.
func (r *Right) Allows(m *Machine, rank Rank) bool {
	byRank := r.Least > NoRank && rank >= r.Least
	return r.BySecret || m.Has(Metaserver) || slices.ContainsFunc(r.Machines, m.Has) || byRank
}

// String names the callers that have the right.
func (r *Right) String() string {
	if r.Least > NoRank {
		return "users with the role " + strings.Join(ranks[r.Least:], " or ") + ", and root on a machine with a metaserver"
	}
	names := []string{"metaserver"}
	for _, m := range r.Machines {
		if m != Metaserver {
			names = append(names, string(m))
		}
	}
	return "machines with the role " + strings.Join(names, " or ")
}
