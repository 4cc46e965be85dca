package stopcheck

import "github.com/ashlar-storage/ashlar/internal/base/action"

// The remedies of faults. They are pointers, so that faults can be compared.
var (
	waitRemedy = &action.Remedy{action.Words("Wait a moment."), action.Format("If this persists, see %s.", action.Status)}

	finishRemedy  = &action.Remedy{action.Format("Finish that first (%s).", action.MachineList)}
	repairRemedy  = &action.Remedy{action.Format("Repair that first (%s).", action.Status)}
	networkRemedy = &action.Remedy{action.Format("Repair the network first (%s).", action.Status)}
	rebuildRemedy = &action.Remedy{action.Format("Wait until it is rebuilt (%s).", action.Status)}
	catchUpRemedy = &action.Remedy{action.Format("Wait until it has caught up (%s shows the time left).", action.Tasks)}
	stallRemedy   = &action.Remedy{action.Format("Repair the cause first (%s shows it).", action.Tasks)}

	guestsRemedy    = &action.Remedy{action.Words("Migrate the machine's guests, or shut them down.")}
	onlyPathRemedy  = &action.Remedy{action.Format("On each host, log in at another gateway (%s has the portals), or log out.", action.GatewayList)}
	youngPathRemedy = &action.Remedy{action.Words("Wait a moment.")}
)

// fewerOr returns the remedy for an inherent reason.
func (k *check) fewerOr(step action.Text) action.Remedy {
	if len(k.machines) > 1 {
		step = action.Words("Stop one zone at a time.")
	}
	return action.Remedy{step, action.Format("To stop the whole cluster, use %s.", action.Shutdown.If(action.Otherwise))}
}
