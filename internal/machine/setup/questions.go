package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// askToken asks whether the machine creates a cluster or joins one. There is no default, because a forgotten token
// would create a second cluster.
func (r *run) askToken(ctx context.Context) error {
	answer, err := r.Ask(ctx, `Paste the join command of an existing cluster, or type "new" to create a cluster`, "")
	if err != nil || answer == "new" {
		return err
	}
	r.Token, err = ParseToken(answer)
	return err
}

// ParseToken parses a machine token, or takes it from a join command.
func ParseToken(text string) (*trust.Invitation, error) {
	words := strings.Fields(text)
	if n := slices.Index(words, "--join"); n >= 0 && n+1 < len(words) {
		text = words[n+1]
	}
	v, err := trust.ParseInvitation(text)
	if err != nil {
		return nil, fmt.Errorf(`%w; "ashlar machine token" on a machine of the cluster prints a new join command`, err)
	}
	return v, nil
}

// askDisks asks for the disks, and whether blank devices among them may be formatted. It proposes the returned disks.
func (r *run) askDisks(ctx context.Context, returned returnedDisks) error {
	for _, d := range returned {
		r.Note("Disk with the data of chunkserver %d: %s", d.ID, d.Path)
	}
	for _, d := range blankDevices(ctx) {
		r.Note("Empty device: %s", strings.Join(strings.Fields(d.Path+" "+format.Size(uint64(d.Size))+" "+d.Model+" "+d.Serial), " "))
	}
	answer, err := r.Ask(ctx, "Disks (mounted directories or empty devices, separated by spaces)", strings.Join(returned.paths(), " "))
	if err != nil {
		return err
	}
	r.Disks = strings.Fields(answer)
	if len(r.Disks) == 0 {
		return noDisk(ctx, r.Token != nil)
	}
	devices := slices.DeleteFunc(slices.Clone(r.Disks), func(path string) bool {
		info, err := os.Stat(path)
		return err != nil || info.Mode()&fs.ModeDevice == 0 || len(r.host.EncryptedDisks([]string{path})) > 0 || len(r.host.Identify(ctx, []string{path})) > 0
	})
	if len(devices) == 0 || r.Format {
		return nil
	}
	if answer, err = r.Ask(ctx, "Format "+strings.Join(devices, " and ")+"? Type yes or no", "no"); err != nil {
		return err
	}
	r.Format = answer == "yes"
	if !r.Format {
		return errors.New("nothing was changed: run the command again, with other disks or with the answer yes")
	}
	return nil
}

// noDisk returns the error for a machine without a disk.
func noDisk(ctx context.Context, joining bool) error {
	var free []string
	for _, d := range blankDevices(ctx) {
		free = append(free, d.Path+" ("+format.Size(uint64(d.Size))+")")
	}
	text := `this machine needs a disk: add "--disk DIR" for a mounted file system, or "--disk DEVICE --format" for an empty device`
	if len(free) > 0 {
		text += ", such as " + strings.Join(free, " or ")
	}
	if joining {
		text += `. For a witness, which needs no disk, use the join command of "ashlar machine token --roles metaserver"`
	}
	return errors.New(text)
}

// blankDevices returns the devices that could be formatted.
func blankDevices(ctx context.Context) []disks.Device {
	devices, _ := disks.FreeDevices(ctx) // they are only suggestions
	return slices.DeleteFunc(devices, func(d disks.Device) bool { return d.Unusable != "" || d.Formatted || d.UnknownData })
}
