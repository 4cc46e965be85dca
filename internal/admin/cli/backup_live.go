package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// liveFlags are the flags of a restore that hosts need not wait for.
type liveFlags struct {
	live     bool
	into     string
	attached bool
	keepAs   string
}

func (f *liveFlags) add(c *cobra.Command) {
	c.Flags().BoolVar(&f.live, "live", false, "let hosts use the volumes immediately, while they are filled from the backup")
	c.Flags().Var(ListFlag(&f.into), "into", "restore live into the existing `VOLUME[,VOLUME...]`, in the order of ashlar backup show")
	c.Flags().BoolVar(&f.attached, "attached", false, "with --into: "+attachedUsage)
	c.Flags().StringVar(&f.keepAs, "keep-as", "", "with --into: "+keepAsUsage)
}

func (f *liveFlags) wanted() bool { return f.live || f.into != "" }

// check refuses the flags that do not fit, and puts the volumes of --into into q.
func (f *liveFlags) check(inv *invocation, q *metav1.RestoreBackupRequest) (err error) {
	if f.wanted() {
		err = inv.refuseFlags("does not apply to a live restore: if it finds damage, use ashlar volume fill with --zero-lost", "zero-lost")
	}
	if f.into == "" {
		return cmp.Or(err, inv.refuseFlags("requires --into", "attached", "keep-as"))
	}
	if err := cmp.Or(err, inv.refuseFlags("is for new volumes, and excludes --into", "to", "suffix", "pool", "keep-identity")); err != nil {
		return err
	}
	if q.Names, err = parseVolumes(f.into); err != nil {
		return fmt.Errorf("--into: %w", err)
	}
	return nil
}

// restoreLive starts the fills of a restore. With wait, it returns when they have ended.
func (inv *invocation) restoreLive(ctx context.Context, q *metav1.RestoreBackupRequest, f liveFlags, wait bool) (err error) {
	inPlace, wasFilling := f.into != "", []string(nil)
	if inPlace {
		if wasFilling, err = inv.filling(ctx, q.GetNames()); err != nil {
			return err
		}
	}
	r, err := callWithTimeout(ctx, inv, inv.Admin.RestoreLive, &metav1.RestoreLiveRequest{Restore: q, InPlace: inPlace, Attached: f.attached, KeepAs: f.keepAs})
	if err != nil {
		return inv.explainUnfilled(err)
	}
	inv.warnChanged(r)
	if q.GetKeepIdentity() {
		inv.noteSettings(r.GetSettings())
	}
	volumes := r.GetVolumes()
	started := func(w io.Writer) {
		if !inPlace {
			writeCreated(w, volumes)
			return
		}
		for _, v := range volumes {
			writeRolledBack(w, v, cmp.Or(v.GetFill().GetSource(), "the backup"))
		}
		inv.writeUndo(w, volumes, wasFilling)
	}
	if !wait {
		defer inv.noteFills(volumes)
		return inv.Print(newVolumesOut(volumes), started)
	}
	started(inv.Err)
	for i, v := range volumes {
		if volumes[i], err = inv.awaitFill(ctx, v, false); err != nil {
			return err
		}
	}
	return inv.Print(newVolumesOut(volumes), func(w io.Writer) {
		for _, v := range volumes {
			writeRow(w, "the fill of volume "+v.GetName()+" has ended")
		}
	})
}
