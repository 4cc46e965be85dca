package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// statusOut is the state of the cluster in JSON.
type statusOut struct {
	ClusterID             string            `json:"cluster_id"`
	Version               string            `json:"version"`
	Level                 uint32            `json:"level"`
	Access                string            `json:"access"`
	Healthy               bool              `json:"healthy"`
	Problems              []string          `json:"problems"`
	Alarms                []alarmOut        `json:"alarms"`
	Incidents             []incidentOut     `json:"incidents"`
	Notes                 []string          `json:"notes"`
	Pools                 []usableOut       `json:"pools" from:"Usable"`
	Volumes               uint32            `json:"volumes"`
	ProvisionedBytes      uint64            `json:"provisioned_bytes"`
	CapacityBytes         uint64            `json:"capacity_bytes"`
	UsedBytes             uint64            `json:"used_bytes"`
	UsageUnknown          bool              `json:"usage_unknown"`
	Copysets              uint32            `json:"copysets"`
	CopysetsWithoutQuorum uint32            `json:"copysets_without_quorum"`
	CopysetsDegraded      uint32            `json:"copysets_degraded"`
	Machines              []machineStateOut `json:"machines"`
	Metaservers           []metaserverOut   `json:"metaservers"`
	DownMetaservers       []metaserverOut   `json:"down_metaservers"`
	LostPaths             []lostPathOut     `json:"lost_paths"`
	RefusedLogins         []refusedLoginOut `json:"refused_logins,omitempty"`
	Chunkservers          []chunkserverOut  `json:"chunkservers"`
	Gateways              []gatewayOut      `json:"gateways"`
	Workers               []workerOut       `json:"workers,omitempty"`
	Dev                   bool              `json:"dev,omitempty"`
	Etcd                  []etcdOut         `json:"etcd"`
	Tasks                 []taskOut         `json:"tasks"`
	OneCopySinceUnixMs    int64             `json:"one_copy_since_unix_ms,omitempty"`
	OkToStop              *okToStopOut      `json:"ok_to_stop,omitempty"`
	Shutdown              *shutdownOut      `json:"shutdown,omitempty"`
}

type etcdOut struct {
	Endpoint   string `json:"endpoint"`
	Answers    bool   `json:"answers"`
	SizeBytes  uint64 `json:"size_bytes"`
	InUseBytes uint64 `json:"in_use_bytes"`
	QuotaBytes uint64 `json:"quota_bytes"`
	Machine    string `json:"machine,omitempty" from:"MachineName"`
	Learner    bool   `json:"learner"`
}

type metaserverOut struct {
	Name        string `json:"name"`
	Address     string `json:"address"`
	Active      bool   `json:"active"`
	Version     string `json:"version"`
	SinceUnixMs int64  `json:"since_unix_ms"`
}

var newStatusOut = converter[*metav1.ClusterStatusReply, statusOut]()

func clusterCommand() *cobra.Command {
	return newGroup("cluster", "Manage cluster health, security and upgrades",
		clusterInit(), clusterSettings(), clusterSet(), clusterRotateCA(), clusterRotateSealKey(), clusterAudit(),
		withAddressWarning(clusterStatus()), clusterRemoveMetaserver(), clusterSpace(), clusterTasks(), clusterEvents(), clusterNotify(),
		clusterReport(), clusterSalvage(), clusterRecover(), clusterShutdown(), clusterUpgrade())
}

func clusterStatus() *cobra.Command {
	var check, alarms, verbose bool
	c := newCommand("status", "Show the health of the cluster", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			r, err := inv.Admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
			if err != nil {
				return err
			}
			o := newStatusOut(r)
			if check {
				return o.printCheck(inv, alarms || verbose)
			}
			return inv.Print(o, func(w io.Writer) {
				o.writeIncidents(w, alarms || verbose, verbose)
				o.table(w, verbose)
			})
		})
	c.Long = c.Short + `.

The status begins with the incidents: each has one cause, its impact on volumes
and hosts, and what to do next. Then come the space that hosts can still write,
the running tasks, which machine may be rebooted next, and a line for each
machine. Use --check for a monitoring system such as Nagios.

--verbose adds what to do if the next step does not help, the alarms (alerts) of
each incident with the daemons' complete errors, and the state of each daemon.`
	c.Flags().BoolVarP(&verbose, "verbose", "v", false, "show all steps and alarms of each incident, and all daemons")
	c.Flags().BoolVar(&alarms, "alarms", false, "list all alarms of each incident")
	c.Flags().BoolVar(&check, "check", false, "for monitoring: exit with 0 (healthy), 1 (warning), 2 (critical or no response) or 3 (check failed)")
	return c
}

func (o *statusOut) table(w io.Writer, verbose bool) {
	health := "healthy"
	if !o.Healthy {
		health = fmt.Sprintf("problems: %d", len(o.Incidents))
	}
	writeField(w, "Cluster", o.ClusterID)
	writeField(w, "State", health)
	writeField(w, "Version", o.Version)
	if o.Dev && o.Access == "mixed" {
		writeField(w, "Access", "mixed, as usual for ashlar dev")
	} else {
		writeField(w, "Access", explainAccess(o.Access))
	}
	for _, p := range o.Pools {
		if len(o.Pools) > 1 {
			p.text = "pool " + p.Pool + ": " + p.text
			p.healingText = "pool " + p.Pool + ": " + p.healingText
		}
		writeField(w, "Usable space", p.text)
		if p.Healing != nil {
			writeField(w, "Self-healing", p.healingText)
		}
	}
	writeField(w, "Volumes", fmt.Sprintf("%d, %s provisioned", o.Volumes, format.Size(o.ProvisionedBytes)))
	writeOneCopy(w, o.OneCopySinceUnixMs)
	if verbose {
		o.writeInternals(w)
	} else {
		o.writeOverview(w)
	}
	for _, n := range o.Notes {
		writeField(w, "Note", n)
	}
}

// writeOverview writes the tasks and the machines.
func (o *statusOut) writeOverview(w io.Writer) {
	for _, t := range o.Tasks {
		if t.Kind != "move" { // of one replica, as a part of another task
			writeField(w, "Task", t.progress.Brief())
		}
	}
	o.writeOkToStop(w)
	o.writeMachines(w)
}

// writeInternals is writeOverview for --verbose.
func (o *statusOut) writeInternals(w io.Writer) {
	space := adminapi.UsageText(o.UsedBytes, o.CapacityBytes, o.UsageUnknown)
	if !o.UsageUnknown {
		space += ", all copies counted"
	}
	writeField(w, "Space", space)
	writeField(w, "Copysets", fmt.Sprintf("%d, %d degraded, %d without quorum", o.Copysets, o.CopysetsDegraded, o.CopysetsWithoutQuorum))
	writeField(w, "Feature level", o.Level)
	for _, t := range o.Tasks {
		writeField(w, "Task", t.progress.Summary())
	}
	o.writeOkToStop(w)
	o.writeDaemons(w)
}

func (o *statusOut) writeOkToStop(w io.Writer) {
	if o.OkToStop != nil {
		writeField(w, "Ok to stop", o.OkToStop.text)
	}
}
