package cli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// writeMachines writes one line for each machine, and the address of a console.
func (o *statusOut) writeMachines(w io.Writer) {
	for _, m := range o.Machines {
		writeField(w, "Machine "+m.Name, m.Address+", "+m.summary())
	}
	unnamed := o.unnamedMachines()
	for _, address := range slices.Sorted(maps.Keys(unnamed)) {
		writeField(w, "Machine at "+address, unnamed[address].summary())
	}
	if at := slices.IndexFunc(o.Machines, func(m machineStateOut) bool { return m.servesConsole() }); at >= 0 {
		writeField(w, "Console", o.Machines[at].ConsoleURL)
	}
}

func (m *machineStateOut) servesConsole() bool {
	up := func(d machineDaemonOut) bool { return d.Role == "console" && d.State == apistate.DaemonUp }
	return m.ConsoleURL != "" && slices.ContainsFunc(m.KnownDaemons, up)
}

// summary describes a machine in one line: its state, its disks, and what does not work.
func (m *machineStateOut) summary() string {
	parts := []string{m.state(), m.diskSummary()}
	if space := m.space(); space != "-" && space != adminapi.Unknown {
		parts = append(parts, space+" in use")
	}
	for _, d := range m.KnownDaemons {
		works := !d.Failing && d.State == apistate.DaemonUp
		hasDisk := d.Chunkserver != 0
		if works || hasDisk || d.State == m.State {
			continue
		}
		name := apistate.Service(d.Role)
		if d.Role == "chunkserver" { // it has not registered yet
			name = "disk at " + d.Dir
		}
		parts = append(parts, name+" "+d.state())
	}
	return strings.Join(parts, ", ")
}

// diskSummary counts the disks of a machine, as in "4 disks (1 failed)".
func (m *machineStateOut) diskSummary() string {
	text := fmt.Sprintf("%d disks", len(m.Disks))
	switch len(m.Disks) {
	case 0:
		return "no disks"
	case 1:
		text = "1 disk"
	}
	counts := map[string]int{}
	for _, d := range m.Disks {
		if d.State != apistate.DiskOK && d.State != m.State {
			counts[d.State]++
		}
	}
	var troubles []string
	for _, state := range slices.Sorted(maps.Keys(counts)) {
		troubles = append(troubles, fmt.Sprint(counts[state], " ", state))
	}
	if len(troubles) > 0 {
		text += " (" + strings.Join(troubles, ", ") + ")"
	}
	return text
}

// unnamedMachines groups the daemons that belong to no machine by the host in their address. These are the daemons
// without a certificate, such as those of "ashlar dev".
func (o *statusOut) unnamedMachines() map[string]*machineStateOut {
	owned := map[string]bool{}
	for _, m := range o.Machines {
		for _, d := range m.KnownDaemons {
			owned[d.Role+" "+d.key()] = true
		}
		for _, d := range m.Disks {
			owned[fmt.Sprint("chunkserver ", d.Chunkserver)] = true
		}
	}
	out := map[string]*machineStateOut{}
	for _, d := range o.allDaemons() {
		if owned[d.Role+" "+d.key()] {
			continue
		}
		host, _, _ := net.SplitHostPort(d.Address)
		host = cmp.Or(host, d.Address, "an unknown address")
		if out[host] == nil {
			out[host] = &machineStateOut{State: d.State}
		}
		m := out[host]
		m.KnownDaemons = append(m.KnownDaemons, d)
		if m.State != d.State {
			m.State = apistate.MachineDegraded
		}
		if at := slices.IndexFunc(o.Chunkservers, func(c chunkserverOut) bool { return c.ID == d.Chunkserver }); at >= 0 {
			m.Disks = append(m.Disks, o.Chunkservers[at].listedDisk())
		}
	}
	return out
}

// allDaemons returns the metaservers, chunkservers and gateways, each either up or down.
func (o *statusOut) allDaemons() (out []machineDaemonOut) {
	state := map[bool]string{true: apistate.DaemonUp, false: apistate.DaemonDown}
	for i, m := range slices.Concat(o.Metaservers, o.DownMetaservers) {
		out = append(out, machineDaemonOut{Role: "metaserver", Name: m.Name, Address: m.Address, State: state[i < len(o.Metaservers)]})
	}
	for _, c := range o.Chunkservers {
		out = append(out, machineDaemonOut{Role: "chunkserver", Chunkserver: c.ID, Address: c.Address, State: state[c.state() != "down"]})
	}
	for _, g := range o.Gateways {
		d := machineDaemonOut{Role: "gateway", Name: g.Name, State: state[g.Up]}
		if portals := slices.Concat(g.Portals, g.UnannouncedPortals); len(portals) > 0 {
			d.Address = portals[0]
		}
		out = append(out, d)
	}
	return out
}

// listedDisk returns a chunkserver as the disk of a machine.
func (c chunkserverOut) listedDisk() listedDiskOut {
	d := listedDiskOut{Chunkserver: c.ID, State: c.diskState(), CapacityBytes: c.CapacityBytes, UsedBytes: c.UsedBytes, UsageUnknown: c.UsageUnknown}
	if d.State != apistate.DiskFailed && c.state() != "up" {
		d.State = c.state()
	}
	return d
}
