package console

import (
	"context"
	"errors"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// Work returns the planned work on the machine: maintenance, a drain, or its step of an upgrade.
func (m machine) Work() (out []badge) {
	if m.GetMaintenance() != nil {
		out = append(out, badge{"maintenance", "warning"})
	}
	if d := m.GetDrain(); d.GetDone() {
		out = append(out, badge{"drained", "idle"})
	} else if d != nil {
		out = append(out, badge{"draining", "warning"})
	}
	switch m.upgrade {
	case apistate.UpgradeMachineRestarting, apistate.UpgradeMachineCatchingUp:
		out = append(out, badge{"upgrading", "warning"})
	case apistate.UpgradeMachineFailed:
		out = append(out, badge{"upgrade failed", "critical"})
	}
	return out
}

// MaintenanceLeft returns the time until the machine's maintenance expires.
func (m machine) MaintenanceLeft() time.Duration {
	return max(time.Until(time.UnixMilli(m.GetMaintenance().GetUntilUnixMs())), 0)
}

// DrainProgress returns the progress of moving the machine's replicas.
func (m machine) DrainProgress() adminapi.Progress { return adminapi.DrainProgress(m.Machine) }

// HasEtcd reports whether the machine runs etcd.
func (m machine) HasEtcd() bool {
	return slices.ContainsFunc(m.GetKnownDaemons(), func(d *metav1.MachineDaemon) bool { return d.GetRole() == "etcd" })
}

// stopVerdict says whether a machine can be stopped.
type stopVerdict struct {
	*metav1.CheckStopReply
	// Unknown is why there is no verdict, or empty.
	Unknown string
}

// checkStopTimeout leaves time for the other calls of a page. The metaserver waits up to 3 s for heartbeats.
const checkStopTimeout = pageTimeout - 1500*time.Millisecond

// checkStop never fails, because the rest of a machine's page is needed most when the cluster has trouble.
func (v *visit) checkStop(ctx context.Context, m *machine) stopVerdict {
	ctx, cancel := context.WithTimeout(ctx, checkStopTimeout)
	defer cancel()
	r, err := v.admin.CheckStop(ctx, &metav1.CheckStopRequest{Names: []string{m.GetName()}})
	if err != nil {
		return stopVerdict{&metav1.CheckStopReply{}, sentence(err)}
	}
	return stopVerdict{CheckStopReply: r}
}

// machineStep asks for the confirmation of the maintenance or the drain in the field "step".
func machineStep(ctx context.Context, v *visit, m *machine) (data, error) {
	v.Page = "machine-step"
	switch v.Field("step") {
	case "drain":
		return data{"Machine": m}, nil
	case "maintenance":
		d, err := v.maintenanceTime()
		if err != nil {
			return nil, err
		}
		return data{"Machine": m, "For": d, "Stop": v.checkStop(ctx, m)}, nil
	}
	return missing(ctx, v)
}

func (v *visit) maintenanceTime() (time.Duration, error) {
	d, err := format.ParseDuration(v.Field("for"))
	if err != nil || d < time.Second {
		return 0, errors.New("the time of the maintenance must be a duration such as 30m, 4h or 2d")
	}
	return d, nil
}

func startMaintenance(ctx context.Context, v *visit) (string, error) {
	d, err := v.maintenanceTime()
	if err != nil {
		return "", err
	}
	r, err := v.admin.SetMaintenance(ctx, &metav1.SetMaintenanceRequest{
		Name: v.Field("name"), On: true, Seconds: uint64(d / time.Second), Force: v.Checked("force", "yes"),
	})
	return v.machineChanged("maintenance", r.GetWarnings(), err)
}

func endMaintenance(ctx context.Context, v *visit) (string, error) {
	r, err := v.admin.SetMaintenance(ctx, &metav1.SetMaintenanceRequest{Name: v.Field("name")})
	return v.machineChanged("maintenance-ended", r.GetWarnings(), err)
}

func drainMachine(ctx context.Context, v *visit) (string, error) {
	r, err := v.admin.DrainMachine(ctx, &metav1.DrainMachineRequest{Name: v.Field("name"), Force: v.Checked("force", "yes")})
	return v.machineChanged("machine-drain", r.GetWarnings(), err)
}

func cancelMachineDrain(ctx context.Context, v *visit) (string, error) {
	r, err := v.admin.DrainMachine(ctx, &metav1.DrainMachineRequest{Name: v.Field("name"), Cancel: true})
	return v.machineChanged("undrain", r.GetWarnings(), err)
}

// machineChanged leads to the machine's page. With warnings, which a URL must not carry, the page is rendered directly.
func (v *visit) machineChanged(done string, warnings []string, err error) (string, error) {
	if err != nil || len(warnings) == 0 {
		return address("/machine", "name", v.Field("name"), "done", done), err
	}
	v.r.Form.Del("step")
	v.r.Form.Set("done", done)
	v.Warnings = warnings
	return "", nil
}
