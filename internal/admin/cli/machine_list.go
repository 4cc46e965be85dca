package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// machineOut is a machine in JSON.
type machineOut struct {
	ID            string   `json:"id"`
	Name          string   `json:"name"`
	Address       string   `json:"address"`
	Roles         []string `json:"roles"`
	Daemons       []string `json:"daemons"`
	Leaving       bool     `json:"leaving"`
	JoinedUnixMs  int64    `json:"joined_unix_ms"`
	ExpiresUnixMs int64    `json:"expires_unix_ms"`
}

var newMachineOut = converter[*metav1.Machine, machineOut]()

// machineStateOut is a machine with its state in JSON.
type machineStateOut struct {
	machineOut
	State          string             `json:"state"`
	Zone           string             `json:"zone"`
	Version        string             `json:"version"`
	ConsoleURL     string             `json:"console_url"`
	Supervised     bool               `json:"supervised"`
	LastSeenUnixMs int64              `json:"last_seen_unix_ms"`
	ConfigError    string             `json:"config_error"`
	KnownDaemons   []machineDaemonOut `json:"known_daemons"`
	Disks          []listedDiskOut    `json:"disks"`
	Maintenance    *maintenanceOut    `json:"maintenance,omitempty"`
	Drain          *machineDrainOut   `json:"drain,omitempty"`
	SystemDisks    []systemDiskOut    `json:"system_disks,omitempty"`
}

type systemDiskOut struct {
	Dir           string `json:"dir"`
	CapacityBytes uint64 `json:"capacity_bytes"`
	UsedBytes     uint64 `json:"used_bytes"`
}

type machineDaemonOut struct {
	Role        string `json:"role"`
	Name        string `json:"name"`
	Chunkserver uint64 `json:"chunkserver"`
	Address     string `json:"address"`
	State       string `json:"state"`
	Active      bool   `json:"active"`
	Failing     bool   `json:"failing"`
	Error       string `json:"error"`
	Restarts    uint32 `json:"restarts"`
	Dir         string `json:"dir"`
}

type listedDiskOut struct {
	Chunkserver   uint64 `json:"chunkserver"`
	Dir           string `json:"dir"`
	Pool          string `json:"pool"`
	State         string `json:"state"`
	CapacityBytes uint64 `json:"capacity_bytes"`
	UsedBytes     uint64 `json:"used_bytes"`
	// Location is null until the chunkserver has reported it.
	Location *locationOut `json:"location"`
	// UsageUnknown is as in chunkserverOut.
	UsageUnknown bool `json:"usage_unknown,omitempty"`
}

var newMachinesOut = converter[[]*metav1.Machine, []machineStateOut]()

func (m *machineStateOut) derive(from proto.Message) {
	msg := from.(*metav1.Machine)
	m.machineOut = newMachineOut(msg)
	if m.Drain != nil {
		m.Drain.text = machineDrainText(msg)
	}
}

// title names a daemon, as in "gateway m2" or "chunkserver 3".
func (d *machineDaemonOut) title() string {
	if d.Chunkserver != 0 {
		return fmt.Sprint(d.Role, " ", d.Chunkserver)
	}
	return strings.TrimSpace(d.Role + " " + d.Name)
}

// state describes a daemon in a word.
func (d *machineDaemonOut) state() string {
	switch {
	case d.Failing:
		return "failing"
	case d.Active:
		return "active"
	}
	return d.State
}

// daemons lists the daemons, with the state of those that differ from their machine.
func (m *machineStateOut) daemons() string {
	if len(m.KnownDaemons) == 0 {
		return "none (roles: " + format.List(m.Roles) + ")"
	}
	var out []string
	for _, d := range m.KnownDaemons {
		if state := d.state(); state != apistate.DaemonUp && state != m.State {
			out = append(out, d.title()+" ("+state+")")
		} else {
			out = append(out, d.title())
		}
	}
	return format.List(out)
}

// state describes the state of a machine, with the time of its last call if it is down.
func (m *machineStateOut) state() string {
	if m.State == apistate.MachineDown && m.LastSeenUnixMs != 0 {
		return "down" + m.planned() + ", last seen " + format.Age(m.LastSeenUnixMs)
	}
	return format.OrDash(m.State) + m.planned()
}

// planned names the planned work on a machine, as a suffix for its state.
func (m *machineStateOut) planned() (text string) {
	if m.Maintenance != nil {
		text = " (maintenance)"
	}
	switch {
	case m.Drain == nil:
		return text
	case m.Drain.Done:
		return text + " (drained)"
	}
	return text + " (draining)"
}

// space sums up the disks that are in service or may return.
func (m *machineStateOut) space() string {
	var used, capacity uint64
	for _, d := range m.Disks {
		switch {
		case d.State == apistate.DiskFailed || d.State == apistate.DiskReplaced:
		case d.UsageUnknown:
			return adminapi.Unknown
		default:
			used += d.UsedBytes
			capacity += d.CapacityBytes
		}
	}
	if capacity == 0 {
		return "-"
	}
	return format.Size(used) + " of " + format.Size(capacity)
}

func machineList() *cobra.Command {
	c := newCommand("list", "List machines with their state, daemons and disks", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		r, err := inv.Trust.ListMachines(ctx, &metav1.ListMachinesRequest{})
		if err != nil {
			return err
		}
		out := newMachinesOut(r.GetMachines())
		return inv.Print(out, func(w io.Writer) {
			writeRow(w, "NAME", "ADDRESS", "STATE", "ZONE", "DISKS", "USED", "DAEMONS")
			for _, m := range out {
				writeRow(w, m.Name, m.Address, format.OrDash(m.State)+m.planned(), format.OrDash(m.Zone), len(m.Disks), m.space(), m.daemons())
			}
		})
	})
	c.Long = c.Short + `.

A machine is up, degraded (a daemon or disk does not work), down, leaving (it is
being removed), idle (it has a certificate but no daemons), or unknown for the
first seconds after a metaserver failover. A machine that is down keeps its
daemons, and the usage of its disks is unknown. "ashlar machine show" has the
roles, the certificate and the errors.`
	return c
}

func machineShow() *cobra.Command {
	c := newCommand("show MACHINE", "Show a machine with its daemons and disks", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		m, err := findMachine(ctx, inv, args[0])
		if m == nil {
			return cmp.Or(err, status.Errorf(codes.NotFound, "there is no machine %q: see ashlar machine list", args[0]))
		}
		o := newMachinesOut([]*metav1.Machine{m})[0]
		return inv.Print(o, o.table)
	})
	c.Example = "  ashlar machine show m2"
	return c
}

func (m *machineStateOut) table(w io.Writer) {
	writeField(w, "Name", m.Name)
	writeField(w, "ID", m.ID)
	writeField(w, "State", m.state())
	if m.Maintenance != nil {
		writeField(w, "Maintenance until", utcTime(m.Maintenance.UntilUnixMs))
	}
	if m.Drain != nil {
		writeField(w, "Drain", m.Drain.text)
	}
	writeField(w, "Address", m.Address)
	writeField(w, "Zone", format.OrDash(m.Zone))
	writeField(w, "Version", format.OrDash(m.Version))
	writeField(w, "Roles", format.List(m.Roles))
	writeField(w, "Supervised", format.YesNo(m.Supervised))
	if m.ConsoleURL != "" {
		writeField(w, "Console", m.ConsoleURL)
	}
	if m.ConfigError != "" {
		writeField(w, "Configuration error", m.ConfigError)
	}
	for _, d := range m.SystemDisks {
		writeField(w, "System disk", d.Dir+", "+adminapi.UsageText(d.UsedBytes, d.CapacityBytes, false))
	}
	writeField(w, "Joined", utcTime(m.JoinedUnixMs))
	writeField(w, "Certificate expires", utcTime(m.ExpiresUnixMs))
	if len(m.KnownDaemons) > 0 {
		writeRow(w)
		writeRow(w, "DAEMON", "ADDRESS", "STATE", "RESTARTS", "ERROR")
	}
	for _, d := range m.KnownDaemons {
		writeRow(w, d.title(), format.OrDash(d.Address), d.state(), d.Restarts, format.OrDash(d.Error))
	}
	if len(m.Disks) > 0 {
		writeRow(w)
		writeRow(w, "CHUNKSERVER", "STATE", "POOL", "USED", "CAPACITY", "DISK")
	}
	for _, d := range m.Disks {
		disk := format.OrDash(d.Dir)
		if d.Location != nil {
			disk = d.Location.Summary
		}
		writeRow(w, d.Chunkserver, d.State, d.Pool, adminapi.SizeText(d.UsedBytes, d.UsageUnknown), adminapi.SizeText(d.CapacityBytes, d.UsageUnknown), disk)
	}
}

// findMachine returns the machine with the given name or ID, or nil if there is none.
func findMachine(ctx context.Context, inv *invocation, name string) (*metav1.Machine, error) {
	r, err := inv.Trust.ListMachines(ctx, &metav1.ListMachinesRequest{})
	if at := slices.IndexFunc(r.GetMachines(), func(m *metav1.Machine) bool { return m.GetName() == name || m.GetId() == name }); at >= 0 {
		return r.GetMachines()[at], nil
	}
	return nil, err
}
