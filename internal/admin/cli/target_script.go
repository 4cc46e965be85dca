package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/hosts/hostscript"
)

func targetScript() *cobra.Command {
	var q hostscript.Request
	var system, dir string
	c := newCommand("script TARGET --system SYSTEM", "Print or write the scripts that connect the hosts of a target", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			q.System = hostscript.FindSystem(system)
			if q.System == nil {
				return fmt.Errorf("--system %q: choose linux, esxi, windows or qemu", system)
			}
			t, err := inv.Admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: args[0]})
			switch {
			case err != nil:
				return err
			case dir != "":
				return inv.writeScripts(ctx, t, q, dir)
			}
			return inv.printScript(ctx, t, q)
		})
	c.Long = c.Short + `.

Each host has its own script: --host prints one, and --dir writes all. Hosts
without generated CHAP secrets can share one, which is printed without these flags.

The script sets up CHAP and multipath, logs in to up to four gateways, also after
a reboot, and checks that each volume is one disk. After a change of the target's
secrets or volumes, or of the gateways, get it and run it again. It replaces
sessions one at a time, while the others carry the I/O, and leaves other storage
as it is.

It has the CHAP secret that ashlar has generated for its host, which requires the
role operator. It asks for a secret that you have chosen, unless the environment
variable CHAP_SECRET has it. With --host, -o json has the generated secret in
the field chap_secret.

For qemu, the output is no script: it has the options of a VM for each volume.`
	c.Example = "  ashlar target script prod --system esxi --dir scripts\n" +
		"  ashlar target script kvm --system linux --host kvm-1 | ssh root@kvm-1 sh"
	c.Flags().StringVar(&system, "system", "", "`SYSTEM` of the hosts: linux, esxi, windows or qemu")
	c.Flags().StringVar(&q.Host, "host", "", "print the script of the host with this `NAME` or IQN")
	c.Flags().StringVar(&dir, "dir", "", "write the script of each host to a file in `DIR`")
	c.MarkFlagsMutuallyExclusive("host", "dir")
	c.Flags().StringArrayVar(&q.Portals, "portal", nil, "log in at `HOST:PORT` instead of the gateways that ashlar chooses; can be repeated")
	requireFlag(c, "system")
	return c
}

// printScript prints only the script on stdout, and its notes on stderr.
func (inv *invocation) printScript(ctx context.Context, t *metav1.Target, q hostscript.Request) error {
	s, err := hostscript.ForTarget(ctx, inv.Admin, inv.Trust, t, q)
	if err != nil {
		return err
	}
	if inv.JSON {
		return printJSON(inv.Out, s)
	}
	for _, note := range s.Notes {
		inv.Err.Note("%s", note)
	}
	_, err = io.WriteString(inv.Out, s.Text)
	return err
}

// writeScripts writes each host's script to a private file, and lists the files.
func (inv *invocation) writeScripts(ctx context.Context, t *metav1.Target, q hostscript.Request, dir string) error {
	scripts, err := hostscript.ForEachHost(ctx, inv.Admin, inv.Trust, t, q)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	var notes []string
	for _, s := range scripts {
		s.FileName = filepath.Join(dir, s.FileName)
		if err := atomicfile.Write(s.FileName, []byte(s.Text), 0o600); err != nil {
			return err
		}
		s.Text, s.ChapSecret = "", "" // the output needs no secrets
		for _, note := range s.Notes {
			if !slices.Contains(notes, note) {
				notes = append(notes, note)
			}
		}
	}
	return inv.Print(scripts, func(w io.Writer) {
		writeRow(w, "HOST", "SCRIPT")
		for _, s := range scripts {
			writeRow(w, s.Host, s.FileName)
		}
		for _, note := range notes {
			inv.Err.Note("%s", note)
		}
	})
}
