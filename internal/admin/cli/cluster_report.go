package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/report"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/machine"
)

// reportOut describes a report in JSON.
type reportOut struct {
	File string `json:"file"`
	*report.Summary
}

func (o *reportOut) table(w io.Writer) {
	writeField(w, "File", o.File)
	writeField(w, "Size", format.Size(uint64(o.Bytes)))
	writeField(w, "Files", o.Files)
	for _, m := range o.Missing {
		writeField(w, "Missing", m.What+": "+m.Why)
	}
}

func clusterReport() *cobra.Command {
	force := false
	c := newCommand("report [FILE]", "Collect status, configurations, logs and profiles in one archive", cobra.MaximumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			return inv.saveReport(ctx, append(args, report.FileName(time.Now()))[0], force)
		})
	c.Long = c.Short + `.

The archive (tar.gz) has the cluster's state and, from each machine, the
configuration, recent log, metrics and profiles of each daemon. It has no keys,
tokens, passwords or volume data, but it has names and addresses. What could not
be collected is printed, and listed in missing.txt.

It needs the role admin, and takes at most 2 minutes. If no metaserver is active,
run it as root on each machine: it then collects what that machine has.

FILE defaults to ashlar-report-DATE-TIME.tar.gz. If it is -, the archive is written
to stdout.`
	c.Example = "  ashlar cluster report\n  ashlar cluster report /tmp/report.tar.gz --force"
	c.Flags().BoolVar(&force, "force", false, "overwrite FILE if it exists")
	markLongRunning(c)
	c.Annotations[credentialsOptional] = "yes" // root is an administrator only on a machine with a metaserver
	_ = c.Flags().MarkHidden("timeout")        // the report has its own limits
	return c
}

// saveReport writes a report to a file, or to stdout for "-".
func (inv *invocation) saveReport(ctx context.Context, name string, force bool) error {
	o := report.Options{Admin: inv.Admin, Trust: inv.Trust, Progress: func(p report.Progress) { inv.Err.Note("collected %s (%d of %d)", p.Step, p.Done, p.Total) }}
	if cfg, err := machine.LoadInUse(machine.DefaultFile); err == nil {
		o.LocalName = cfg.Name
		o.Local = func(daemon string) (*metav1.DaemonFiles, error) { return machine.Files(cfg, daemon) }
	}
	o.NoCredentials = inv.NoCredentials
	if o.NoCredentials != nil && os.Geteuid() != 0 {
		return o.NoCredentials
	}
	if name == "-" {
		_, err := report.Write(ctx, inv.Out, o)
		return err
	}
	if info, err := os.Stat(name); err == nil && (!force || !info.Mode().IsRegular()) {
		return fmt.Errorf("%s already exists: choose another name, or use --force to overwrite a regular file", name)
	}
	var summary *report.Summary
	err := atomicfile.WriteFrom(name, 0o600, func(w io.Writer) (err error) {
		summary, err = report.Write(ctx, w, o)
		return err
	})
	if err != nil {
		return err
	}
	summary.Missing = orEmpty(summary.Missing)
	out := &reportOut{name, summary}
	return inv.Print(out, out.table)
}
