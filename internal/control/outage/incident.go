package outage

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// namesMax bounds each list of names, because an incident travels in the trailer of a gRPC error.
const namesMax = 10

// Facts are what one machine knows about a cluster without a quorum.
type Facts struct {
	// Self is the name of the machine that has collected the facts, or empty if it is unknown.
	Self string
	// Machines have been probed.
	Machines []*Machine
	// Etcd is nil if no metaserver responds.
	Etcd *Etcd
	// Data is nil without a copy of the metadata.
	Data *Data
}

// Etcd says what etcd lacks for a quorum.
type Etcd struct {
	// External is set unless etcd is the built-in one. The other fields are then empty.
	External bool
	// Missing are the machines of the voters that do not respond, and Needed is how many of them a quorum needs.
	Missing []string
	Needed  int
	// Survivor is the machine of the responding member with the newest metadata, or empty if none responds.
	Survivor string
	// Restored are the machines whose members were restored to an earlier state. Diverged are those whose members have another
	// history than that of Survivor. Neither are in Missing.
	Restored, Diverged []string
}

// Data says which volumes the chunkservers serve.
type Data struct {
	// Stopped are the volumes with a copyset of which no majority responds. All means that there is no other volume.
	Stopped []string
	All     bool
	// Elsewhere means that such a copyset has a majority if the silent machines are running.
	Elsewhere bool
	// Unconfirmed means that most replicas of another copyset respond, but none as its leader.
	Unconfirmed bool
	// Gateway means that a gateway responds.
	Gateway bool
}

// Incident returns the incident that follows from the facts. The safest step of its remedy comes first.
func (f *Facts) Incident() *metav1.Incident {
	if fault := f.fault(); fault != nil {
		return f.cutOff(fault)
	}
	incident := newIncident(f.title(), f.text(), f.impact(), f.steps())
	if f.followsRestore() {
		incident = f.afterRestore()
	}
	if f.Data != nil {
		incident.Volumes = f.Data.Stopped[:min(len(f.Data.Stopped), namesMax)]
		incident.VolumeCount = uint32(len(f.Data.Stopped))
	}
	return incident
}

func newIncident(title, text, impact string, remedy action.Remedy) *metav1.Incident {
	out := &metav1.Incident{Id: alarm.NoMetaserver.ID, Severity: string(alarm.Critical), Title: title, Text: text, Impact: impact}
	out.Steps, out.Remedy, out.Actions = apistate.NewSteps(remedy).Fields()
	return out
}

// Public returns the part of an incident that anybody may see, or nil for nil.
func Public(i *metav1.Incident) *metav1.Incident {
	if i == nil {
		return nil
	}
	return &metav1.Incident{
		Id: i.GetId(), Severity: i.GetSeverity(), Title: i.GetTitle(), Text: i.GetText(), Impact: i.GetImpact(),
		Remedy: i.GetRemedy(), Actions: i.GetActions(), Steps: i.GetSteps(),
	}
}

// Headline returns the title of an incident as the start of an error message.
func Headline(i *metav1.Incident) string {
	title := i.GetTitle()
	first := min(len(title), 1)
	return strings.ToLower(title[:first]) + title[first:]
}

// Short returns an incident in one line, for the error of any call.
func Short(i *metav1.Incident) string {
	return Headline(i) + ". " + i.GetImpact() + " Run ashlar status to see what to do"
}

// listening are the results of a machine on which a daemon is running.
var listening = []probe.Result{probe.Accepted, probe.SmallOnly, probe.Slow, probe.Works}

// names returns the sorted names of the machines with one of the given results.
func (f *Facts) names(results ...probe.Result) (out []string) {
	for _, m := range f.Machines {
		if slices.Contains(results, m.Result) {
			out = append(out, m.Name)
		}
	}
	slices.Sort(out)
	return out
}

func (f *Facts) self() string { return cmp.Or(f.Self, "this machine") }

// list joins names as in "a, b and c".
func list(names []string) string { return format.Enumerate(names, namesMax) }

func (f *Facts) title() string {
	title := "The cluster has no quorum"
	switch {
	case f.Etcd == nil:
		title = "No metadata service is available"
	case f.Etcd.External:
		title = "The metadata store is unavailable"
	}
	switch down := f.names(probe.Silent, probe.Refused); len(down) {
	case 0:
		return title
	case 1:
		return title + ": " + down[0] + " does not respond"
	default:
		return title + ": " + list(down) + " do not respond"
	}
}

func (f *Facts) text() string {
	reached := slices.DeleteFunc(f.names(append(listening, probe.Refused)...), func(name string) bool { return name == f.Self })
	silent := f.names(probe.Silent)
	text := "This machine"
	if f.Self != "" {
		text = "Machine " + f.Self
	}
	switch {
	case len(f.Machines) == 0:
		text += " has no list of the other machines."
	case len(silent) == 0:
		text += " reaches all machines."
	case len(reached) == 0:
		text += " reaches no other machine."
	default:
		text += " reaches " + list(reached) + ", but not " + list(silent) + "."
	}
	if stopped := f.names(probe.Refused); len(stopped) > 0 {
		text += " The ashlar service is not running on " + list(stopped) + "."
	}
	return text + " Nothing can be changed, and nobody can sign in."
}

func (f *Facts) impact() string {
	d := f.Data
	switch {
	case d == nil:
		return "Whether hosts can read and write is unknown, because " + f.self() + " cannot check the volumes."
	case d.All || len(d.Stopped) > 0:
		return f.stoppedImpact()
	case d.Unconfirmed:
		return "Whether hosts can read and write is unknown: enough disks respond, but not all of them confirm that they serve their data."
	case !d.Gateway:
		return "Whether hosts can read and write is unknown: the disks serve all volumes, but no gateway responds."
	}
	return "I/O continues for hosts that are logged in to a running gateway: the disks serve all volumes."
}

func (f *Facts) stoppedImpact() string {
	which := "some volumes"
	if f.Data.All {
		which = "all volumes"
	}
	if f.Data.Elsewhere {
		return fmt.Sprintf("I/O has stopped for %s, unless the other machines are still running and only cut off from %s.", which, f.self())
	}
	return "I/O has stopped for " + which + "."
}

// steps returns what to do, from the harmless to the destructive.
func (f *Facts) steps() action.Remedy {
	steps := action.Remedy{action.Format("%s The cluster then resumes by itself, and no data is lost.", action.Join(f.restart(), " "))}
	switch {
	case f.Etcd == nil:
		steps = append(steps, action.Format("If a machine no longer boots, keep its data disks, and see %s.",
			action.Manual("docs/tasks/reinstall-a-machine.md")))
	case f.Etcd.External:
		return append(steps, action.Format("If the metadata store is lost for good, start an empty one, and run %s (%s).",
			action.Recover, action.Manual("docs/disaster-recovery.md")).If(action.Lost))
	case f.Etcd.Survivor == "":
		return append(steps, action.Format("Only if all copies of the metadata are lost for good, run %s as root on %s, which restores a backup "+
			"(%s).", action.Recover.On(f.Self), f.self(), action.Manual("docs/disaster-recovery.md")).If(action.Lost))
	case f.Etcd.Needed <= 0:
		return steps
	default:
		steps = append(steps, stepsWithoutMachine(f.Etcd.Survivor)...)
	}
	return append(steps, salvageStep())
}

// stepsWithoutMachine returns the steps for a machine that does not return.
func stepsWithoutMachine(survivor string) action.Remedy {
	return action.Remedy{
		action.Format("If a machine no longer boots, keep its data disks, and run %s as root on %s.", action.Recover.On(survivor), survivor).If(action.Lost),
		action.Format("Then reinstall the machine, and run the command there that %s prints (%s).",
			action.MachineToken, action.Manual("docs/tasks/reinstall-a-machine.md")).If(action.Lost),
	}
}

func salvageStep() action.Text {
	return action.Format("Only if the data disks are lost too, see %s: a salvage can lose the last writes.", action.Manual("docs/disaster-recovery.md"))
}

// restart returns the sentences of the harmless step.
func (f *Facts) restart() (sentences []action.Text) {
	if silent := f.names(probe.Silent); len(silent) > 0 {
		sentences = append(sentences, action.Format("Start %s, or repair the network.", list(silent)))
	}
	if stopped := f.names(probe.Refused); len(stopped) > 0 {
		sentences = append(sentences, action.Format("Run %s on %s.", action.StartService, list(stopped)))
	}
	if f.Etcd == nil {
		if len(sentences) == 0 {
			return []action.Text{action.Words("Start a metadata service, and read its log if it exits.")}
		}
		return sentences
	}
	running := f.names(listening...)
	idle := slices.DeleteFunc(slices.Clone(f.Etcd.Missing), func(name string) bool { return !slices.Contains(running, name) })
	switch {
	case f.Etcd.External:
		sentences = append(sentences, action.Words("Check that your metadata store is running, and that the machines can reach it."))
	case len(idle) > 0:
		sentences = append(sentences, action.Format("Find out why the metadata store does not respond on %s: see %s there, "+
			"and check that the system disk is not full (df /var/lib/ashlar).", list(idle), action.ServiceLog))
	case len(sentences) == 0:
		sentences = append(sentences, action.Format("Check the network and the firewalls between the machines, and read the log on each (%s).",
			action.ServiceLog))
	}
	return sentences
}
