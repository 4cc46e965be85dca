package health

import (
	"fmt"
	"net"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// Each daemon's clock is compared with that of the active metaserver. All alarms about clocks are one incident, which
// names the machines whose clocks differ from the majority.

var clockAlarms = kinds{alarm.ChunkserverClock, alarm.GatewayClock, alarm.MachineClock, alarm.MetaserverClock}

// wrongClocks returns the machines whose clocks are wrong. A daemon that belongs to no machine has its host's address, or
// its own name, instead.
func (g *grouping) wrongClocks(alarms alarmList) []string {
	var differing []string
	for _, a := range alarms {
		switch {
		case a.GetMachine() != "":
			differing = append(differing, a.GetMachine())
		case a.is(alarm.ChunkserverClock):
			host, _, _ := net.SplitHostPort(g.Servers[chunkserverOf(a)].Address)
			differing = append(differing, host)
		case a.is(alarm.GatewayClock):
			differing = append(differing, phrase("gateway", a.names("gateway")))
		}
	}
	differing = distinct(differing)
	active := g.machineWithMetaserver((*metav1.MachineDaemon).GetActive)
	outvoted := len(differing) > len(g.Machines())/2 && !slices.Contains(differing, active)
	switch {
	case active != "" && (outvoted || alarms.has(alarm.MetaserverClock)):
		return []string{active}
	case alarms.has(alarm.MetaserverClock):
		return []string{"the machine with the active metadata service"}
	}
	return differing
}

func (g *grouping) clocksTitle(causes alarmList) string {
	names := g.wrongClocks(causes)
	return fmt.Sprintf(one(len(names), "the clock of %s is wrong", "the clocks of %s are wrong"), format.Enumerate(names, titleNamesMax))
}

// clocksText says by how much the clocks differ, and what follows from that.
func (g *grouping) clocksText(causes alarmList) string {
	var most time.Duration
	for _, a := range causes {
		skew, _ := a.raised.With["time"].(time.Duration)
		most = max(most, skew.Abs())
	}
	text := "The clocks differ by more than an hour."
	if most > 0 {
		text = fmt.Sprintf("The clocks differ by %v.", most)
	}
	if causes.has(alarm.MachineClock, alarm.MetaserverClock) {
		text += " Certificates are not renewed meanwhile."
	}
	return text + " Data is not at risk."
}

// clocksRemedy returns one remedy for all wrong clocks. It is empty for any other alarms.
func (g *grouping) clocksRemedy(advising alarmList) action.Remedy {
	if !advising.has(clockAlarms...) {
		return nil
	}
	return action.Remedy{action.Format("Check time synchronization on %s (timedatectl).", format.Enumerate(g.wrongClocks(advising), listMax))}
}
