package cli

import "github.com/spf13/cobra"

func machineCommand() *cobra.Command {
	return newGroup("machine", "Manage machines, their disks and their certificates",
		machineToken(), machineJoin(), machineList(), machineShow(), machineOKToStop(), machineMaintenance(), machineDrain(), machineRemove(),
		machineUpgrade())
}
