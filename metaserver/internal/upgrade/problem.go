package upgrade

import (
	"fmt"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// problem is a reason why an upgrade cannot start or continue.
type problem struct {
	// text is one or more sentences.
	text string
	fix  action.Remedy
}

func (p problem) String() string { return p.text + " " + p.fix.Plain() }

// proceed ends the remedy of a stopped upgrade.
var proceed = action.Remedy{
	action.Format("Then continue (%s).", action.UpgradeResume.If(action.Checked)),
	action.Format("To go back instead, install the previous package on all machines, and run %s.", action.UpgradeStart.If(action.Otherwise)),
}

// phrase returns text without a full stop.
func phrase(text string) string { return strings.TrimRight(text, ". ") }

func readLog(m *Machine) action.Remedy {
	return action.Remedy{action.Format("Read the log on %s (%s), and fix the cause.", m.Name, action.ServiceLog)}
}

func silent(m *Machine) problem {
	return problem{
		fmt.Sprintf("Machine %s is not reporting.", m.Name),
		action.Remedy{
			action.Format("Start %s, or the service there (%s; %s has its log).", m.Name, action.RestartService, action.ServiceLog),
			action.Format("If it has lost only its system disk, reinstall it and join it again with its data disks (%s prints the command).",
				action.MachineToken),
			action.Format("If it is permanently lost, remove it (%s).", action.MachineRemove.With(m.Name).If(action.Lost)),
		},
	}
}

func stuck(m *Machine, at string) problem {
	return problem{fmt.Sprintf("Machine %s is not back in service: %s.", m.Name, phrase(at)), readLog(m)}
}

func orderFailed(m *Machine) problem {
	at := ""
	if step := m.Order.GetStep(); step != "" {
		at = " while " + step
	}
	return problem{fmt.Sprintf("Machine %s failed%s: %s.", m.Name, at, phrase(m.Order.GetError())), readLog(m)}
}

func crashing(m *Machine) problem {
	remove := action.Format("A failed disk has to be removed (%s).", action.DiskRemoveAny.If(action.Checked))
	return problem{fmt.Sprintf("On machine %s, %s.", m.Name, phrase(m.Crashing)), append(readLog(m), remove)}
}

func otherInstalled(m *Machine, version string) problem {
	return problem{
		fmt.Sprintf("Machine %s has version %s installed.", m.Name, m.Installed.GetVersion()),
		action.Remedy{action.Format("Install version %s there.", version)},
	}
}

// unsafe is the text of a step that waits because of a risk.
func unsafe(m *Machine, k Risk) string {
	return fmt.Sprintf("Waiting until %s can restart. %s", m.Name, k.Text)
}

func risky(m *Machine, k Risk) problem {
	p := problem{fmt.Sprintf("Machine %s cannot restart safely. %s", m.Name, k.Text), k.Remedy}
	if k.Inherent {
		p.fix = action.Remedy{action.Format("Accept the pause (%s), or add redundancy.", action.UpgradeWithPause)}
	}
	return p
}

// unfit returns what a machine's report says against an upgrade to a version. An empty version matches any.
func unfit(m *Machine, version string, cluster level.Level) (_ problem, found bool) {
	switch b := m.Installed; {
	case !m.known():
	case b.GetError() != "":
		return problem{
			fmt.Sprintf("Machine %s cannot switch to its installed binary: %s.", m.Name, phrase(b.GetError())),
			action.Remedy{action.Words("Install a working package there.")},
		}, true
	case b.GetLevel() != 0 && level.Level(b.GetLevel()) < cluster:
		return problem{
			fmt.Sprintf("Version %s, which is installed on %s, supports feature level %d, but the cluster is at level %d, and cannot go back.",
				b.GetVersion(), m.Name, b.GetLevel(), cluster),
			action.Remedy{action.Format("Install version %s there again before its service restarts.", strings.Join(m.Running, " or "))},
		}, true
	case version != "" && b.GetVersion() != version:
		return otherInstalled(m, version), true
	case m.ConfigError != "" && !m.settled():
		return problem{
			fmt.Sprintf("The configuration of %s is invalid: %s.", m.Name, phrase(m.ConfigError)),
			action.Remedy{action.Words("Correct /etc/ashlar/machine.yaml there.")},
		}, true
	case m.Crashing != "" && m.settled():
		return crashing(m), true
	}
	return problem{}, false
}
