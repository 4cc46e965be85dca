package metarpc

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// refusedCalls are the calls of users that a user with a prefix may not make, because they show or change other volumes, or
// the cluster. Read and Write are calls to workers, which take a ticket.
var refusedCalls = strings.Fields(`
	AcceptVolume SetSchedule CreateTarget DeleteTarget MapLUN UnmapLUN AllowInitiator DenyInitiator RedirectTarget
	MapVolumes AllowHosts
	ClusterStatus ClusterSpace ListTasks ListEvents ListIncidents ListChannels AddChannel RemoveChannel TestChannel CollectFiles
	CreatePool SetPool DeletePool ListChunkservers ShowChunkserver DrainChunkserver RemoveChunkserver RemoveGateway RemoveMetaserver
	MoveVolume ShowCopyset ReplacePeer PlanSalvage Salvage Scrub Digest CheckStop DrainMachine SetMaintenance ShutdownCluster
	UpgradeStatus PlanUpgrade StartUpgrade PauseUpgrade ResumeUpgrade CancelUpgrade FinishUpgrade FinishOfflineUpgrade Backup Restore
	AddRepository UpdateRepository ListRepositories RemoveRepository PruneRepository ListWorkers ListJobs ShowJob CancelJob
	CreateBackup ListBackups ShowBackup VerifyBackup DeleteBackup ListOrphanedBackups DeleteOrphanedBackups RestoreBackup RecoverCluster
	ConfirmRecoveryKey CreateDiskKey DiskPassphrase ListDisks AddDisk RemoveDisk
	RestoreLive ScanLuns CreateFromLuns ReleaseLuns ChangeFill Read Write
	CreateStandby ListStandbys TestStandby PromoteStandby DeleteStandby
	Init Join CheckJoin ListMachines SetTrust RotateAuthority ExportRecoveryKey InviteMachine RemoveMachine
	RotateSealKey ShowSealKey CreateUser SetUser RotateToken SetQuota ListUsers RemoveUser ListAudit`)

// TestLimitedCallsAreClassified: someone has decided for each call of users whether a limited user may make it, and each
// rule fits the types of its call.
func TestLimitedCallsAreClassified(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		scope := &catalog.Scope{Prefix: "t-"}
		seen := 0
		cat := termOf(newWorld(t).ctx).Catalog
		empty := func(d protoreflect.MessageDescriptor) any {
			m, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
			if err != nil {
				t.Fatal(err)
			}
			return m.New().Interface()
		}
		for f := range protoregistry.GlobalFiles.RangeFiles {
			for i := range f.Services().Len() {
				service := f.Services().Get(i)
				for j := range service.Methods().Len() {
					m := service.Methods().Get(j)
					method := "/" + string(service.FullName()) + "/" + string(m.Name())
					rule, allowed := limitedCalls[method]
					refused := slices.Contains(refusedCalls, string(m.Name()))
					right := trust.Method(method, empty(m.Input()))
					if allowed || refused {
						seen++
					}
					switch {
					case allowed && (refused || m.IsStreamingClient() || m.IsStreamingServer()):
						t.Errorf("%s cannot be in limitedCalls", method)
					case allowed:
						rule.subjects(empty(m.Input())) // both panic if the rule is for other types
						_ = rule.filter(replyFilter{scope, cat}, empty(m.Output()))
					case !refused && right != nil && (right.Least > trust.NoRank || right.BySecret):
						t.Errorf("may a user with a prefix call %s? Add it to limitedCalls or to refusedCalls", method)
					}
					if err := checkLimitedCall(scope, method, empty(m.Input())); (err == nil) != allowed {
						t.Errorf("%s: %v", method, err)
					}
				}
			}
		}
		if want := len(limitedCalls) + len(refusedCalls); seen != want {
			t.Errorf("%d of the %d classified calls exist", seen, want)
		}
	})
}

// TestFilterHidesErrors: the errors of jobs and schedules may name the other volumes of a group.
func TestFilterHidesErrors(t *testing.T) {
	f := replyFilter{Scope: &catalog.Scope{Prefix: "t-"}}
	v := &metav1.Volume{Name: "t-a", Work: &metav1.Work{Kind: "restore", Error: "payroll"}, Backups: []*metav1.BackupStatus{{Error: "payroll"}}}
	v.BackupGap = &metav1.BackupGap{Detail: "payroll", Cause: "payroll"}
	s := &metav1.ListSchedulesReply{Schedules: []*metav1.Schedule{{Volumes: []string{"payroll", "t-a"}, Error: "payroll"}, {Volumes: []string{"payroll"}}}}
	if f.volume(v) != nil || f.schedules(s) != nil || strings.Contains(v.String()+s.String(), "payroll") || len(s.GetSchedules()) != 1 {
		t.Errorf("%v, %v", v, s)
	}
}
