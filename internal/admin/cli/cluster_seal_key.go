package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// saveRecoveryKey is the note for a recovery key file that lacks the current seal key.
const saveRecoveryKey = "Save the recovery key file again now, and replace your copies: ashlar metadata recovery-key FILE. " +
	"Then check a copy: ashlar metadata recovery-key --verify FILE. The old file does not open new metadata backups. The new one opens all."

// volumeKeysStay is the note for a cluster whose disk key was replaced.
const volumeKeysStay = "A new disk key does not change the LUKS volume key of an existing disk. Whoever had the old key and a copy of a disk's " +
	"header, or was root on its machine, can read that disk until it is formatted again. Removed disks keep the old key. See docs/encryption.md."

// sealKeyOut describes the seal key in JSON.
type sealKeyOut struct {
	ID                  string            `json:"id"`
	Rotation            string            `json:"rotation"`
	RecoveryKeyOutdated bool              `json:"recovery_key_outdated"`
	DiskKeyReplaced     bool              `json:"disk_key_replaced"`
	SecretsToChange     []neededChangeOut `json:"secrets_to_change"`
}

// neededChangeOut is a metav1.NeededChange in JSON.
type neededChangeOut struct {
	Kind     string   `json:"kind"`
	Subject  string   `json:"subject"`
	Lost     bool     `json:"lost"`
	Advice   string   `json:"advice"`
	Commands []string `json:"commands"`
}

func clusterRotateSealKey() *cobra.Command {
	q := &metav1.RotateSealKeyRequest{}
	show := false
	c := newCommand("rotate-seal-key", "Replace the key that encrypts the secrets in the metadata", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			var r *metav1.SealKeyReply
			var err error
			if show {
				r, err = inv.Trust.ShowSealKey(ctx, &metav1.ShowSealKeyRequest{})
			} else {
				r, err = inv.rotateSealKey(ctx, q)
			}
			if err != nil {
				return err
			}
			return inv.printSealKey(r)
		})
	c.Long = c.Short + `.

Do this when a machine with a metaserver, or a recovery key file, may be in other
hands. Remove that machine first. The cluster must be closed.

The metaservers get a new key and encrypt all secrets with it. The certificate
authority is then replaced too. I/O continues, and all secrets stay valid. Each
step waits for all machines. The replacement continues after this command exits,
and after a crash. Run the command again to follow one that is in progress.

Afterwards, save the recovery key file again. The command also lists the secrets
that the holder of the old key may know, and how to change each. --status shows
what is left of that list.

The key of the encrypted disks is replaced too. Once the recovery key file is
saved, each machine gives its disks the new key and removes the old one. Until
then, no encrypted disk is formatted. The LUKS volume key of a disk, which
encrypts its data, changes only when the disk is formatted again.`
	c.Example = "  ashlar cluster rotate-seal-key\n  ashlar cluster rotate-seal-key --status"
	c.Flags().BoolVar(&q.Force, "force", false, "do not wait for machines without a running daemon; they must join again")
	c.Flags().BoolVar(&show, "status", false, "only show the progress and the secrets that should be changed")
	c.MarkFlagsMutuallyExclusive("force", "status")
	setDefaultTimeout(c, 3*time.Minute)
	return c
}

// rotateSealKey starts a replacement, and waits for its end.
func (inv *invocation) rotateSealKey(ctx context.Context, q *metav1.RotateSealKeyRequest) (*metav1.SealKeyReply, error) {
	r, err := inv.Trust.RotateSealKey(ctx, q)
	if err != nil {
		return nil, err
	}
	state := func() progress {
		stage, _, _ := strings.Cut(r.GetRotation(), ";")
		return progress{Text: r.GetRotation(), Stage: stage, Done: r.GetRotation() == ""}
	}
	w := work{Name: "the replacement of the seal key", Resume: "ashlar cluster rotate-seal-key --status", Start: state(), Outage: handover}
	err = inv.follow(ctx, w, func(ctx context.Context) (progress, error) {
		now, err := inv.Trust.ShowSealKey(ctx, &metav1.ShowSealKeyRequest{})
		if err == nil {
			r = now
		}
		return state(), err
	})
	if err != nil && r.GetRecoveryKeyOutdated() {
		inv.Err.Note(saveRecoveryKey)
	}
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return nil, &callError{err.Error() + "\nIf it waits for machines, start their daemons, remove the machines, or add --force.", err}
	}
	return r, err
}

func (inv *invocation) printSealKey(r *metav1.SealKeyReply) error {
	o := sealKeyOut{ID: r.GetId(), Rotation: r.GetRotation(), RecoveryKeyOutdated: r.GetRecoveryKeyOutdated(), SecretsToChange: []neededChangeOut{}}
	for _, c := range r.GetChanges() {
		o.SecretsToChange = append(o.SecretsToChange, neededChangeOut{c.GetKind(), c.GetSubject(), c.GetLost(), c.GetAdvice(), orEmpty(c.GetCommands())})
	}
	o.DiskKeyReplaced = r.GetDiskKeyReplaced()
	if o.DiskKeyReplaced {
		defer inv.Err.Note(volumeKeysStay)
	}
	if o.RecoveryKeyOutdated {
		defer inv.Err.Note(saveRecoveryKey)
	}
	return inv.Print(o, func(w io.Writer) {
		writeField(w, "Seal key", cmp.Or(o.ID, "none"))
		if o.Rotation != "" {
			writeField(w, "Rotation", o.Rotation)
			return
		}
		writeField(w, "Secrets to change", strconv.Itoa(len(o.SecretsToChange)))
		writeNeededChanges(w, o.SecretsToChange)
	})
}

// writeNeededChanges prints each advice once, with the commands below it.
func writeNeededChanges(w io.Writer, changes []neededChangeOut) {
	advice := ""
	for _, c := range changes {
		if c.Advice != advice {
			advice = c.Advice
			fmt.Fprintf(w, "\n%s\n", advice)
		}
		if c.Lost {
			c.Subject += " (cannot be decrypted)"
		}
		fmt.Fprintf(w, "  # %s\n", c.Subject)
		for _, command := range c.Commands {
			fmt.Fprintf(w, "  %s\n", command)
		}
	}
}
