package cli

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func diskCommand() *cobra.Command {
	add := diskAdd()
	replace := diskReplace()
	remove := diskRemove()
	c := newGroup("disk", "List, add, replace and remove the disks of all machines", diskList(), add, replace, remove)
	for _, leaf := range c.Commands() {
		markLongRunning(leaf)
		leaf.Annotations[credentialsOptional] = "yes" // for the disks of this machine
	}
	add.ValidArgsFunction = orPaths(freeSerials, nil)
	remove.ValidArgsFunction = orPaths(diskIDs, completeDiskDirs)
	replace.ValidArgsFunction = func(c *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 1 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return completeNames(c, []completer{diskIDs, freeSerials}[len(args)], args, begun)
	}
	return c
}

// orPaths completes names, or paths once the argument is one. Without a function for paths, it offers all files.
func orPaths(names completer, paths cobra.CompletionFunc) cobra.CompletionFunc {
	return func(c *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
		switch {
		case !isPath(begun):
			return completeNames(c, names, args, begun)
		case paths == nil:
			return nil, cobra.ShellCompDirectiveDefault
		}
		return paths(c, args, begun)
	}
}

func diskIDs(ctx context.Context, a completionClient, args []string) ([]string, error) {
	if len(args) > 0 {
		return nil, nil
	}
	r, err := a.ListDisks(ctx, &metav1.ListDisksRequest{})
	return collect(r.GetDisks(), func(d *metav1.Disk) string { return fmt.Sprintf("%d\t%s", d.GetId(), d.GetLocation().GetSummary()) }), err
}

func freeSerials(ctx context.Context, a completionClient, _ []string) (serials []string, err error) {
	r, err := a.ListDisks(ctx, &metav1.ListDisksRequest{})
	for _, d := range r.GetDevices() {
		if d.GetFree() && d.GetSerial() != "" {
			serials = append(serials, fmt.Sprintf("%s\t%s of %s", d.GetSerial(), d.GetDevice(), d.GetMachine()))
		}
	}
	return serials, err
}

// isPath reports whether an argument names a device or directory of this machine, and not an ID or a serial number.
func isPath(arg string) bool { return strings.Contains(arg, "/") || arg == "." || arg == ".." }

// listDisks is ListDisks within the command's timeout, for a command that may have started without credentials.
func (inv *invocation) listDisks(ctx context.Context) (*metav1.ListDisksReply, error) {
	if inv.NoCredentials != nil {
		return nil, inv.NoCredentials
	}
	return callWithTimeout(ctx, inv, inv.Admin.ListDisks, &metav1.ListDisksRequest{})
}

// diskWithID returns a disk of a list, or nil.
func diskWithID(list *metav1.ListDisksReply, id uint64) *metav1.Disk {
	if i := slices.IndexFunc(list.GetDisks(), func(d *metav1.Disk) bool { return d.GetId() == id }); i >= 0 {
		return list.GetDisks()[i]
	}
	return nil
}

// findDisk returns the only disk that has an argument as its ID, or as the serial number of one of its drives.
func findDisk(list *metav1.ListDisksReply, arg string) (*metav1.Disk, error) {
	if id, err := strconv.ParseUint(arg, 10, 64); err == nil && diskWithID(list, id) != nil {
		return diskWithID(list, id), nil
	}
	found := slices.DeleteFunc(slices.Clone(list.GetDisks()), func(d *metav1.Disk) bool {
		return !slices.ContainsFunc(d.GetLocation().GetDrives(), func(drive *metav1.Drive) bool { return drive.GetSerial() == arg })
	})
	switch len(found) {
	case 0:
		return nil, status.Errorf(codes.NotFound, "there is no disk with the ID or serial number %q: see ashlar disk list", arg)
	case 1:
		return found[0], nil
	}
	return nil, fmt.Errorf("%d disks have the serial number %q: specify the ID from ashlar disk list", len(found), arg)
}

// refuseFlags returns an error if the command has one of some flags. why completes the sentence "--FLAG ...".
func (inv *invocation) refuseFlags(why string, names ...string) error {
	for _, name := range names {
		if inv.command.Flags().Changed(name) {
			return fmt.Errorf("--%s %s", name, why)
		}
	}
	return nil
}

// refuseAfar returns an error if the command has one of some flags that only a path can have.
func (inv *invocation) refuseAfar(names ...string) error {
	return inv.refuseFlags("needs the path of a device or directory: run the command as root on the disk's machine", names...)
}
