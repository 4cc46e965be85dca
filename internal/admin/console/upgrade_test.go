package console

import (
	"strings"
	"testing"
)

func TestUpgradeStart(t *testing.T) {
	f := newFake(t)
	const machines = `machines { name: "m1" state: "done" running: "2" installed: "2" } machines { name: "m2" state: "pending" running: "1" installed: "2" }`
	f.reply("PlanUpgrade", `version: "2" machines { name: "m1" state: "done" }`)
	f.see("/upgrade?step=start", "", "Each machine runs the version that is installed", "!Upgrade to 2")
	f.reply("PlanUpgrade", `version: "2" obstacles: "Start m3." `+machines)
	f.see("/upgrade?step=start", "", "cannot start yet", "m2 pending 1 2", "Start m3.", "!Upgrade to 2")
	f.reply("PlanUpgrade", `version: "2" pauses: "I/O pauses." `+machines)
	f.see("/upgrade", "", "Upgrade to 2")
	w := f.see("/upgrade?step=start", "", "one at a time: m2 Each", "I/O pauses.", "ashlar cluster upgrade start --accept-pause")
	if !strings.Contains(w.Body.String(), `name="version" value="2"`) {
		t.Error("the form does not name the version that it shows")
	}
	f.called("StartUpgrade", "none")
	f.see("/upgrade", "do=start&version=2&accept-pause=yes")
	f.called("StartUpgrade", `version: "2" accept_pause: true`)
	f.reply("ClusterStatus", `machines { name: "m2" version: "1" }`)
	f.see("/machine?name=m2", "", "Running version 1 Installed version 2")
	f.as("operator")
	f.see("/upgrade", "", "Only an admin can start it", "!Upgrade to 2")
}

func TestUpgradeInProgress(t *testing.T) {
	f := newFake(t)
	const machines = `version: "2" machines { name: "m1" state: "done" } machines { name: "m2" state: "restarting" }`
	const running = `{ state: "running" step: "Restarting m2." ` + machines + `}`
	f.reply("UpgradeStatus", `level: 4 newest: 5 progress `+running)
	f.reply("ClusterStatus", `machines { name: "m2" state: "up" } upgrade `+running)
	w := f.see("/upgrade?step=finish", "", "Upgrade to 2: running 1 of 2 machines done", "Restarting m2.", "ashlar cluster upgrade pause", "!Finish the")
	if !strings.Contains(w.Body.String(), "data-expected") {
		t.Error("the page does not expect the console's restart")
	}
	for _, page := range []string{"/", "/machines"} {
		f.see(page, "", "is running, with 1 of 2 machines done", "upgrading")
	}
	f.see("/upgrade?step=cancel", "", "keeps the version that it runs")
	for do, method := range map[string]string{"pause": "PauseUpgrade", "resume": "ResumeUpgrade", "cancel": "CancelUpgrade"} {
		f.called(method, "none")
		f.see("/upgrade", "do="+do)
		f.called(method, "")
	}

	f.reply("UpgradeStatus", `progress { state: "stopped" problem: "m2 is down." remedy: "Start it." `+machines+`}`)
	f.reply("PlanUpgrade", machines)
	f.see("/upgrade", "", "Why it stopped: m2 is down. What to do: Start it.", "ashlar cluster upgrade resume", "The way back", "!Change to")
	f.reply("PlanUpgrade", `version: "1" machines { name: "m1" state: "pending" }`)
	f.see("/upgrade", "", "Change to 1")
	f.as("viewer")
	f.see("/upgrade", "", "m2 is down.", "!Resume", "!Cancel", "!Change to")
}

func TestUpgradeFinish(t *testing.T) {
	f := newFake(t)
	f.reply("UpgradeStatus", `level: 4 newest: 5 obstacles: "Chunkserver 3 is old."`)
	f.see("/upgrade?step=finish", "", "Chunkserver 3 is old.", "!Finish the upgrade")
	f.reply("UpgradeStatus", `level: 4 newest: 5 progress { state: "done" }`)
	f.see("/upgrade", "", "Until then you can go back", "Finish the upgrade")
	f.see("/upgrade", "do=finish&step=finish&typed=yes", "Nothing was changed", "from 4 to 5", "no daemon can be downgraded")
	f.called("FinishUpgrade", "none")
	f.see("/upgrade", "do=finish&step=finish&typed=finish", "Upgrade finished")
	f.called("FinishUpgrade", "")
}
