package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// daemonRow is a daemon's line in the status.
type daemonRow struct {
	// role and key identify the daemon: key is the address of a metaserver or an etcd member, the id of a chunkserver, the
	// name of a gateway, or the machine of a worker.
	role, key   string
	title, text string
}

// daemonRows returns the lines of all daemons that the cluster knows.
func (o *statusOut) daemonRows() (rows []daemonRow) {
	for _, m := range o.Metaservers {
		state := "standby"
		if m.Active {
			state = "active"
		}
		rows = append(rows, daemonRow{"metaserver", m.Name + " " + m.Address, "Metaserver " + m.Name, m.Address + ", " + state})
	}
	for _, m := range o.DownMetaservers {
		rows = append(rows, daemonRow{"metaserver", m.Name + " " + m.Address, "Metaserver " + m.Name, m.Address + ", down"})
	}
	for _, m := range o.Etcd {
		state := fmt.Sprintf("%s of %s", format.Size(m.SizeBytes), format.Size(m.QuotaBytes))
		switch {
		case !m.Answers:
			state = "does not answer"
		case m.Learner:
			state = "learner (no vote)"
		case m.QuotaBytes == 0: // not measured yet
			state = "voter"
		}
		rows = append(rows, daemonRow{"etcd", m.Endpoint[strings.LastIndex(m.Endpoint, "/")+1:], "Etcd " + m.Endpoint, state})
	}
	for _, c := range o.Chunkservers {
		rows = append(rows, daemonRow{"chunkserver", fmt.Sprint(c.ID), fmt.Sprintf("Chunkserver %d", c.ID), fmt.Sprintf("%s, %s, zone %s, %s%s",
			c.Address, c.state(), c.Zone, adminapi.UsageText(c.UsedBytes, c.CapacityBytes, c.UsageUnknown), c.Location.suffix())})
	}
	for _, g := range o.Gateways {
		text := g.portals() + ", " + g.state()
		if g.Up {
			text += fmt.Sprintf(", %d sessions", g.Sessions)
		}
		rows = append(rows, daemonRow{"gateway", g.Name, "Gateway " + g.Name, text})
	}
	for _, w := range o.Workers {
		rows = append(rows, daemonRow{"worker", w.Machine, "Worker " + w.Name, format.OrDash(w.Address) + ", " + w.state()})
	}
	return rows
}

// key is as in daemonRow.
func (d *machineDaemonOut) key() string {
	switch d.Role {
	case "metaserver":
		return d.Name + " " + d.Address
	case "chunkserver":
		return fmt.Sprint(d.Chunkserver)
	case "gateway":
		return d.Name
	}
	return d.Address
}

// writeDaemons writes each machine with its daemons, and then the daemons that belong to none.
func (o *statusOut) writeDaemons(w io.Writer) {
	rows := o.daemonRows()
	write := func(role, key string) (found bool) {
		at := slices.IndexFunc(rows, func(r daemonRow) bool { return r.role == role && r.key == key })
		if at >= 0 {
			writeField(w, "  "+rows[at].title, rows[at].text)
			rows = slices.Delete(rows, at, at+1)
		}
		return at >= 0
	}
	for _, m := range o.Machines {
		writeField(w, "Machine "+m.Name, m.Address+", "+m.state())
		for _, d := range m.KnownDaemons {
			if d.Role == "worker" && d.State == apistate.DaemonUp && write(d.Role, m.Name) {
				continue
			}
			if d.Role == "worker" { // its supervisor knows more
				rows = slices.DeleteFunc(rows, func(r daemonRow) bool { return r.role == d.Role && r.key == m.Name })
			}
			if title := d.title(); (d.Role == "worker" || !write(d.Role, d.key())) && title != "" {
				if d.Role == "console" && m.ConsoleURL != "" {
					d.Address = m.ConsoleURL
				}
				state := d.state()
				if d.Role == "etcd" && state == apistate.DaemonUp && len(o.Etcd) > 0 {
					state = "idle (not a member)"
				}
				writeField(w, "  "+strings.ToUpper(title[:1])+title[1:], d.Address+", "+state)
			}
		}
		for _, d := range m.Disks { // those that no longer have a daemon
			write("chunkserver", fmt.Sprint(d.Chunkserver))
		}
		for range o.Workers { // those without a supervisor
			write("worker", m.Name)
		}
	}
	for _, r := range rows {
		writeField(w, r.title, r.text)
	}
}

func clusterRemoveMetaserver() *cobra.Command {
	c := newCommand("remove-metaserver METASERVER", "Remove a metaserver that is permanently down from the status", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if _, err := inv.Admin.RemoveMetaserver(ctx, &metav1.RemoveMetaserverRequest{Name: args[0]}); err != nil {
				return err
			}
			return inv.printRemoved("metaserver", args[0])
		})
	c.Long = c.Short + `.

Use it for a metaserver that was started by hand, on a machine that stays in the
cluster. "ashlar machine remove" removes a whole machine with its metaserver.`
	c.Example = "  ashlar cluster remove-metaserver meta-2"
	return c
}

func downMetaserverNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	return collect(r.GetDownMetaservers(), (*metav1.Metaserver).GetName), err
}
