package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// salvageOut is the plan of a salvage in JSON. See metav1.SalvagePlan for the fields.
type salvageOut struct {
	Lost      []uint64            `json:"lost"`
	Needed    bool                `json:"needed"`
	Applied   bool                `json:"applied" from:"-"`
	Obstacles []string            `json:"obstacles"`
	Effects   []string            `json:"effects"`
	Warnings  []string            `json:"warnings"`
	Copysets  []salvageCopysetOut `json:"copysets"`
	Volumes   []salvageVolumeOut  `json:"volumes"`
	Next      []string            `json:"next" from:"-"`
}

type salvageCopysetOut struct {
	ID              uint64        `json:"id"`
	Survivors       []survivorOut `json:"survivors"`
	WithoutSurvivor bool          `json:"without_survivor"`
	Waits           string        `json:"waits"`
}

type survivorOut struct {
	Chunkserver      uint64 `json:"chunkserver"`
	LastTerm         uint64 `json:"last_term"`
	LastIndex        uint64 `json:"last_index"`
	LeaderlessMs     uint64 `json:"leaderless_ms"`
	LeaderlessLonger bool   `json:"leaderless_longer"`
}

type salvageVolumeOut struct {
	ID               uint64   `json:"id"`
	Name             string   `json:"name"`
	Deleted          bool     `json:"deleted"`
	Snapshots        uint32   `json:"snapshots"`
	Copysets         uint32   `json:"copysets"`
	WithoutSurvivor  uint32   `json:"without_survivor"`
	MappedTo         []string `json:"mapped_to"`
	LastBackup       string   `json:"last_backup"`
	LastBackupUnixMs int64    `json:"last_backup_unix_ms"`
}

var newSalvageOut = converter[*metav1.SalvagePlan, *salvageOut]()

func (o *salvageOut) derive(proto.Message) {
	o.Next = []string{}
}

// writeSalvagePlan prints a plan, without its obstacles.
func writeSalvagePlan(w io.Writer, p *metav1.SalvagePlan) {
	if !p.GetNeeded() {
		for _, e := range p.GetEffects() {
			writeRow(w, e)
		}
		return
	}
	rows := adminapi.SalvageRows(p)
	writeRow(w, "COPYSETS", "CONTINUE FROM", "LAST HEARD FROM A LEADER", "OTHER SURVIVORS")
	for _, r := range rows {
		writeRow(w, r.Copysets, r.From, r.Contact, r.Others)
	}
	if len(p.GetVolumes()) > 0 {
		writeRow(w)
		writeRow(w, "VOLUME", "SNAPSHOTS", "SALVAGED COPYSETS", "WITHOUT SURVIVOR", "LAST BACKUP", "MAPPED TO")
	}
	for _, v := range p.GetVolumes() {
		name := v.GetName()
		if v.GetDeleted() {
			name += " (in the trash)"
		}
		backup := "-"
		if v.GetLastBackup() != "" {
			backup = v.GetLastBackup() + ", " + format.Age(v.GetLastBackupUnixMs())
		}
		writeRow(w, name, v.GetSnapshots(), v.GetCopysets(), v.GetWithoutSurvivor(), backup, format.List(v.GetMappedTo()))
	}
	warnings := slices.Clone(p.GetWarnings())
	for _, r := range rows {
		if r.Waits != "" && len(p.GetObstacles()) == 0 {
			warnings = append(warnings, r.Waits)
		}
	}
	writeList(w, "What the salvage does:", p.GetEffects())
	writeList(w, "Before you apply it:", warnings)
}

func writeList(w io.Writer, title string, items []string) {
	if len(items) == 0 {
		return
	}
	writeRow(w)
	writeRow(w, title)
	for _, item := range items {
		writeRow(w, "- "+item)
	}
}

func clusterSalvage() *cobra.Command {
	var lost string
	var apply bool
	c := newCommand("salvage --lost ID,ID", "Recover copysets whose quorum is permanently lost", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			ids, err := adminapi.ParseIDs(lost)
			if err != nil {
				return fmt.Errorf("--lost: %w", err)
			}
			plan, err := inv.planSalvage(ctx, ids)
			if err != nil {
				return err
			}
			if !apply || !plan.GetNeeded() || len(plan.GetObstacles()) > 0 {
				return inv.showSalvage(plan, apply)
			}
			if !inv.JSON {
				if err := inv.Print(nil, func(w io.Writer) { writeSalvagePlan(w, plan) }); err != nil {
					return err
				}
			}
			if err := inv.confirm(harm{Effects: []string{cannotBeUndone}, Answer: adminapi.SalvageConfirmation(plan)}); err != nil {
				return err
			}
			return inv.applySalvage(ctx, plan)
		})
	c.Long = c.Short + `.

Use it when too many of a copyset's disks will never come back. If they can be
mounted or repaired, do that instead: it loses nothing. Without --apply, the
command prints its plan and changes nothing.

With --apply, the lost chunkservers are removed permanently, and each copyset
continues from the surviving replica with the most recent log. Acknowledged
writes that had not reached that replica are lost. The affected volumes are
unavailable until "ashlar volume accept". The command first asks for
confirmation; a script needs --yes. If it is interrupted, the salvage continues.

Chunkservers of an earlier salvage need not be named again.`
	c.Example = "  ashlar cluster salvage --lost 1,2\n  ashlar cluster salvage --lost 1,2 --apply"
	c.Flags().Var(ListFlag(&lost), "lost", "the chunkservers whose data is permanently gone, as `ID,ID`")
	c.Flags().BoolVar(&apply, "apply", false, "carry out the plan (requires the role admin)")
	addYesFlag(c)
	markLongRunning(c)
	setDefaultTimeout(c, 3*time.Minute) // a failing replica gets a minute to recover
	return c
}

// planSalvage returns a plan. It waits while a metaserver that has just become active cannot make one.
func (inv *invocation) planSalvage(ctx context.Context, lost []uint64) (plan *metav1.SalvagePlan, err error) {
	ctx, cancel := context.WithTimeout(ctx, inv.Timeout)
	defer cancel()
	noted := false
	err = wait.Until(ctx, retryPause, func() (bool, error) {
		ask, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		if plan, err = inv.Admin.PlanSalvage(ask, &metav1.PlanSalvageRequest{Lost: lost}); plan.GetRetry() && !noted {
			noted = true
			inv.Err.Note("waiting for the metaserver to hear from all chunkservers")
		}
		return !plan.GetRetry(), err
	})
	return plan, asCallError(err)
}

// showSalvage prints a plan that is not applied.
func (inv *invocation) showSalvage(plan *metav1.SalvagePlan, apply bool) error {
	o := newSalvageOut(plan)
	if o.Needed && len(o.Obstacles) == 0 {
		command := "ashlar cluster salvage"
		if len(o.Lost) > 0 {
			command += " --lost " + adminapi.JoinIDs(o.Lost)
		}
		o.Next = []string{"Nothing was changed. To carry out this plan: " + command + " --apply"}
	}
	err := inv.Print(o, func(w io.Writer) {
		writeSalvagePlan(w, plan)
		for _, n := range o.Next {
			writeRow(w)
			writeRow(w, n)
		}
	})
	switch {
	case err != nil:
		return err
	case len(o.Obstacles) > 0:
		return errors.New("the salvage cannot start, and nothing was changed.\n" + strings.Join(o.Obstacles, "\n"))
	case apply:
		return errors.New("nothing was changed, because no copyset needs a salvage")
	}
	return nil
}

// applySalvage starts a salvage, waits for its end, and prints the next steps.
func (inv *invocation) applySalvage(ctx context.Context, plan *metav1.SalvagePlan) error {
	q := &metav1.SalvageRequest{Lost: plan.GetLost(), WithoutSurvivor: adminapi.WithoutSurvivor(plan)}
	begin := func() (*metav1.SalvagePlan, error) {
		return callWithTimeout(ctx, inv, inv.Admin.Salvage, q)
	}
	_, err := begin()
	if status.Code(err) == codes.FailedPrecondition { // a metaserver that has just become active cannot plan at first
		if _, err = inv.planSalvage(ctx, q.GetLost()); err == nil {
			_, err = begin()
		}
	}
	if err != nil {
		return err
	}
	if err := inv.awaitSalvage(ctx); err != nil {
		return err
	}
	o := newSalvageOut(plan)
	o.Next = nextAfterSalvage(plan)
	o.Applied = true
	return inv.Print(o, func(w io.Writer) { writeList(w, "The salvage is complete. Next:", o.Next) })
}

// salvageStuckMax is how long the command waits for a salvage that needs an administrator.
const salvageStuckMax = 20 * time.Second

// awaitSalvage waits until no salvage is running, and prints its progress on stderr.
func (inv *invocation) awaitSalvage(ctx context.Context) error {
	last := ""
	progressed := time.Now()
	working := time.Now()
	w := work{Name: "the salvage", Resume: "ashlar cluster tasks"}
	return inv.follow(ctx, w, func(ctx context.Context) (progress, error) {
		asked := time.Now()
		r, err := inv.Admin.ListTasks(ctx, &metav1.ListTasksRequest{})
		if err != nil || time.Since(asked) > progressEvery { // after an outage, the new metaserver gets its own time
			working = time.Now()
		}
		if err != nil {
			return progress{}, err
		}
		at := slices.IndexFunc(r.GetTasks(), func(t *metav1.Task) bool { return t.GetKind() == "salvage" })
		if at < 0 {
			return progress{Done: true}, nil
		}
		t := r.GetTasks()[at]
		text := fmt.Sprintf("%d of %d copysets are salvaged", t.GetDone(), t.GetTotal())
		if text != last {
			last = text
			progressed = time.Now()
			working = time.Now()
		}
		switch {
		case t.GetError() == "":
			working = time.Now()
		case time.Since(working) > min(salvageStuckMax, inv.Timeout):
			return progress{}, fmt.Errorf("%s, and the others are waiting.\n%s", text, t.GetError())
		}
		if time.Since(progressed) > inv.Timeout {
			return progress{}, fmt.Errorf("%s, and the salvage continues in the background: see %s", text, inv.commandLine(w.Resume))
		}
		return progress{Text: text, Stage: "salvaging"}, nil
	})
}

func nextAfterSalvage(plan *metav1.SalvagePlan) (next []string) {
	if slices.ContainsFunc(plan.GetVolumes(), func(v *metav1.SalvageOfVolume) bool { return v.GetLastBackup() != "" }) {
		next = append(next, "Decide for each volume whether its last backup or a standby is the better copy. "+
			"To compare: ashlar backup restore NAME@latest --suffix -backup")
	}
	if slices.ContainsFunc(plan.GetVolumes(), func(v *metav1.SalvageOfVolume) bool { return !v.GetDeleted() }) {
		next = append(next,
			"Unmount the affected volumes on their hosts, or shut the hosts down: their caches no longer match the disks.",
			"Release the volumes: ashlar volume accept --all",
			"Check each file system (fsck, chkdsk) before you mount it, and let databases run their own checks.")
	}
	if len(adminapi.WithoutSurvivor(plan)) > 0 {
		next = append(next, "Restore the data that had no survivor from a backup. To see the lost ranges: ashlar volume show NAME")
	}
	return append(next, "The salvaged data has a single replica until it is rebuilt. Start chunkservers with new disks in place of the lost "+
		"ones, if you have not yet, and follow the rebuild: ashlar cluster status")
}
