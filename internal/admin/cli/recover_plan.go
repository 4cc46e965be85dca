package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// planRecovery decides what "ashlar recover" does. This file does no I/O.
//
// Invariants:
//
//  1. A plan has a procedure only if that procedure's own checks have passed. They are repeated when it runs.
//  2. A silent machine may only be off. A plan that would give up what it has says so, and says to start it first.
//  3. An empty etcd is started only together with the restore of a verified backup.
//  4. No plan gives up the data of volumes. For a salvage and for a recovery from backups, it only names the command.

// lossFacts are what "ashlar recover" has found out.
type lossFacts struct {
	// Disks is set if this machine has no system disk of the cluster, and can recover it from its data disks.
	Disks *setup.RecoverySummary
	// NoCluster means that this machine knows no cluster, and has no disk of one.
	NoCluster bool
	// Status is nil unless a metaserver is active.
	Status *metav1.ClusterStatusReply
	// MetadataLost means that a metaserver has found etcd empty.
	MetadataLost bool
	// Outage is set if there is no quorum. Blocker is any other reason that a metaserver gives for not being active.
	Outage  *metav1.Incident
	Blocker string
	// Etcd is nil unless this machine runs the built-in etcd, and the cluster has no quorum.
	Etcd *etcdFacts
	// Backup is the metadata to restore, or nil. Named means that it is --metadata-file.
	Backup *setup.Backup
	Named  bool
}

// etcdFacts describe this machine's member of the built-in etcd.
type etcdFacts struct {
	Machine string
	// HasData means that the member still has the metadata. Others are the machines of the other members.
	HasData bool
	Others  []string
	// Refusal says why a recovery is not allowed here, or is empty.
	Refusal string
}

// The values of recoveryPlan.Lost.
const (
	lostNothing     = "nothing"
	lostSystemDisks = "system-disks"
	lostQuorum      = "quorum"
	lostMetadata    = "metadata"
	lostDataDisks   = "data-disks"
	lostUnknown     = "unknown"
)

// The values of recoveryPlan.Procedure.
const (
	recoverFromDisks    = "recover-from-disks"
	continueFromMember  = "continue-from-member"
	restoreIntoNewEtcd  = "restore-into-new-etcd"
	restoreMetadataFile = "restore-metadata"
)

// recoveryPlan is the plan of "ashlar recover", also in JSON. Its lists have complete sentences.
type recoveryPlan struct {
	Lost    string `json:"lost"`
	Finding string `json:"finding"`
	// TryFirst has the ways that lose nothing.
	TryFirst []string `json:"try_first"`
	// Procedure is empty if the command can do nothing here. Steps say what it does, and GivesUp what is lost for good then.
	Procedure string   `json:"procedure"`
	Steps     []string `json:"steps"`
	GivesUp   []string `json:"gives_up"`
	// MetadataFile is the backup that is restored.
	MetadataFile string `json:"metadata_file,omitempty"`
	// Next is what the administrator does afterwards, or instead.
	Next []string `json:"next"`
}

const (
	nextStatus      = "Run ashlar status. It lists anything that is left to do."
	nextFromBackups = "To recreate a cluster whose data disks are lost, add its repository to a new cluster (ashlar repository add), " +
		"and run ashlar cluster recover there."
	powerOffFirst = "Power off any machine that is only unreachable, so that the cluster is not administered in two places."
)

func planRecovery(f *lossFacts) *recoveryPlan {
	switch {
	case f.Disks != nil:
		return planFromDisks(f.Disks)
	case f.NoCluster:
		return &recoveryPlan{Lost: lostUnknown, Finding: "This machine is not set up, and no data disk of a cluster was found on it.", Next: []string{
			"If a machine of the cluster still has its system disk, run ashlar recover there.",
			"If this machine has data disks, mount those that you had given as directories, and name each disk with --disk.",
			nextFromBackups,
		}}
	case f.Status != nil:
		return planForActive(f)
	case f.MetadataLost:
		return planRestore(f, "Etcd is running, but has lost the cluster's metadata.")
	case f.Outage != nil:
		return planForOutage(f)
	}
	return &recoveryPlan{
		Lost: lostUnknown, Finding: "No metaserver is active: " + strings.TrimSuffix(cmp.Or(f.Blocker, "none responds"), ".") + ".",
		Next: []string{"Start the machines with the role metaserver, and run ashlar status as root on one of them."},
	}
}

func planFromDisks(d *setup.RecoverySummary) *recoveryPlan {
	p := &recoveryPlan{Lost: lostSystemDisks, Procedure: recoverFromDisks}
	if d.Restored {
		p.Finding = "A recovery on this machine was interrupted after it had restored the metadata."
		p.Steps = []string{"Wait for the daemons, and print the results."}
		return p
	}
	p.Finding = fmt.Sprintf("This machine has data disks of %s, but not its system disk, and no metaserver of the cluster responds.", d.Machine)
	p.Steps = []string{fmt.Sprintf("Set up this machine as %s, with the data on %s.", d.Machine, format.AndList(d.Disks))}
	if len(d.Metaservers) > 0 {
		p.TryFirst = []string{fmt.Sprintf("Start %s. If a system disk is left there, it has the latest metadata: run ashlar recover on that machine.",
			format.AndList(d.Metaservers))}
	}
	if d.Time.IsZero() {
		p.Steps = append(p.Steps, "Use the metadata that the external etcd still has.")
	} else {
		at := utcTime(d.Time.UnixMilli())
		p.Steps = append(p.Steps, "Restore the metadata from "+at+".")
		p.GivesUp = []string{changesSince(at)}
	}
	if d.KeyLost {
		p.TryFirst = append(p.TryFirst, "Find the cluster's newest recovery key file, and add --recovery-key-file FILE.")
		p.GivesUp = append(p.GivesUp, "The CHAP secrets, passwords, tokens, and the keys of repositories. You have to set them again.")
	}
	if len(d.Others) > 0 {
		p.Steps = append(p.Steps, fmt.Sprintf("Print the commands with which %s can join again with all data.", format.AndList(d.Others)))
	}
	return p
}

func changesSince(at string) string {
	return "Changes to targets, access lists, schedules and users since " + at + ". The data of the volumes stays."
}

// planForActive plans for a cluster that has an active metaserver.
func planForActive(f *lossFacts) *recoveryPlan {
	s := f.Status
	has := func(ids ...string) bool {
		return slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool { return slices.Contains(ids, a.GetId()) })
	}
	switch {
	case has(alarm.RecordsLost.ID), f.Named && has(alarm.NoChunkservers.ID):
		return planRestore(f, "The metaservers run a new, empty cluster.")
	case f.Named && has(restoreAlarms...):
		return &recoveryPlan{
			Lost: lostMetadata, Finding: "An earlier restore has left volumes that the metadata does not describe correctly.",
			Procedure: restoreMetadataFile, MetadataFile: f.Backup.File, Next: []string{nextStatus},
			Steps: []string{"Add the volumes and moves in " + f.Backup.File + " that the metadata lacks. Nothing is overwritten."},
		}
	case s.GetCopysetsWithoutQuorum() > 0:
		return planForLostDisks(s)
	}
	p := &recoveryPlan{Lost: lostNothing, Finding: "Nothing needs a recovery: the cluster has its metadata, and enough disks for all its data."}
	if !s.GetHealthy() {
		p.Next = append(p.Next, "The cluster has other problems. Run ashlar status, which says what to do.")
	}
	if s.GetVolumes() == 0 {
		p.Next = append(p.Next, "This cluster has no volumes. "+nextFromBackups)
	}
	return p
}

// planForLostDisks leads to a salvage. Only the administrator knows which of the silent disks are lost.
func planForLostDisks(s *metav1.ClusterStatusReply) *recoveryPlan {
	p := &recoveryPlan{
		Lost: lostDataDisks, Finding: "The metadata is intact, but some data has too few working disks, and I/O to it waits.",
		TryFirst: []string{
			"Start the machines and disks that are down, or repair the network. ashlar status names them.",
			"If a machine has lost only its system disk, reinstall it, and run the command there that ashlar machine token prints.",
		},
	}
	for _, a := range s.GetAlarms() {
		if steps := harmlessSteps(a); a.GetId() == alarm.NoQuorum.ID && len(steps) > 0 {
			p.TryFirst = append(steps, "If the disks are running and report no errors, repair the network between their machines.")
		}
	}
	if p.Next = salvageSteps(s); len(p.Next) == 0 {
		p.Next = []string{"Run ashlar status, which says what to do."}
	}
	return p
}

// salvageSteps returns a step for each salvage that a status proposes.
func salvageSteps(s *metav1.ClusterStatusReply) (out []string) {
	for _, a := range s.GetAlarms() {
		for _, command := range a.GetActions() {
			line := "Only if those disks are lost for good, see what a salvage would give up: ashlar " +
				strings.Join(append([]string{command.GetCommand()}, command.GetArguments()...), " ")
			if command.GetCommand() == "cluster salvage" && !slices.Contains(out, line) {
				out = append(out, line)
			}
		}
	}
	return out
}

// stillStopped returns the first steps after a recovery that has left data without enough disks. s may be nil.
func stillStopped(s *metav1.ClusterStatusReply) []string {
	salvages := salvageSteps(s)
	if s.GetCopysetsWithoutQuorum() == 0 || len(salvages) == 0 {
		return nil
	}
	return append([]string{"I/O still waits for disks that are down. Bring them back if you can, which loses nothing: ashlar status names them."}, salvages...)
}

// harmlessSteps returns the steps of an alarm's remedy before the first that gives something up.
func harmlessSteps(a *metav1.Alarm) (out []string) {
	givesUp := func(command *metav1.Action) bool {
		return action.Condition(command.GetCondition()) == action.Lost || command.GetCommand() == "cluster salvage"
	}
	for _, step := range a.GetSteps() {
		if slices.ContainsFunc(step.GetActions(), givesUp) {
			break
		}
		out = append(out, step.GetText())
	}
	return out
}

// planRestore plans the restore of a backup into an etcd that is running.
func planRestore(f *lossFacts, finding string) *recoveryPlan {
	p := &recoveryPlan{Lost: lostMetadata, Finding: finding}
	if f.Backup == nil {
		p.Next = []string{"This machine has no copy of the metadata. Run ashlar recover as root on another machine with the role metaserver, " +
			"or add --metadata-file FILE: a file of ashlar metadata backup, or the newest one in DIR/records of a data disk."}
		return p
	}
	at := utcTime(f.Backup.Time.UnixMilli())
	p.Procedure = restoreMetadataFile
	p.MetadataFile = f.Backup.File
	p.Steps = []string{"Restore the metadata from " + at + ", in " + f.Backup.File + ".", "Compare the volumes with their data on the disks."}
	p.GivesUp = []string{changesSince(at)}
	p.Next = []string{nextStatus}
	if !f.Named {
		p.TryFirst = []string{"If this machine was down for a while, take a newer copy from DIR/records of another machine's data disk, " +
			"and add --metadata-file FILE."}
	}
	return p
}

// planForOutage plans for a cluster without a quorum.
func planForOutage(f *lossFacts) *recoveryPlan {
	steps := apistate.Steps(f.Outage.GetSteps()).Texts()
	harmless := slices.Clone(steps[:min(len(steps), 1)])
	p := &recoveryPlan{Lost: lostQuorum, Finding: f.Outage.GetTitle() + ". " + f.Outage.GetImpact(), TryFirst: harmless}
	switch e := f.Etcd; {
	case e == nil:
		p.Next = steps[len(harmless):]
	case e.Refusal != "":
		p.Next = []string{"No recovery is possible on this machine now: " + strings.TrimSuffix(e.Refusal, ".") + "."}
	case e.HasData:
		p.Procedure = continueFromMember
		p.TryFirst = append(p.TryFirst, powerOffFirst)
		p.Steps = []string{fmt.Sprintf("Continue with the metadata on %s alone, without %s. Machines that return get a copy of it.", e.Machine, format.AndList(e.Others))}
		p.GivesUp = []string{fmt.Sprintf("Changes to the metadata that have not reached %s: the last ones before the failure, or all since %[1]s "+
			"was down or cut off. The data of the volumes stays.", e.Machine)}
		p.Next = []string{
			"Reinstall each machine that has lost only its system disk, and run the command there that ashlar machine token prints.",
			"Remove only a machine whose data disks are lost too: ashlar machine remove NAME", nextStatus,
		}
	default:
		p = planRestore(f, p.Finding+" No machine that responds has the metadata in its etcd.")
		p.TryFirst = slices.Concat(harmless, p.TryFirst)
		if p.Procedure != "" {
			p.Procedure = restoreIntoNewEtcd
			p.TryFirst = append(p.TryFirst, powerOffFirst)
			p.Steps = slices.Insert(p.Steps, 0, "Start an empty etcd on "+e.Machine+". It replaces any old member that returns.")
		}
	}
	return p
}

// write prints the plan. What follows a procedure is printed with its result.
func (p *recoveryPlan) write(w io.Writer) {
	writeRow(w, p.Finding)
	writeList(w, "Try this first, which loses nothing:", p.TryFirst)
	writeList(w, "The recovery will:", p.Steps)
	writeList(w, "It gives up:", p.GivesUp)
	if p.Procedure == "" {
		writeList(w, "Next:", p.Next)
	}
}
