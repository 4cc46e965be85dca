package cli

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/admin/site"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// exitDiffers is the exit status of a dry run that has found differences.
const exitDiffers = 2

// applyOut is the result of apply in JSON. A dry run has the changes that it would make, and Changed is false.
type applyOut struct {
	Changed bool           `json:"changed"`
	Changes []*site.Change `json:"changes"`
}

func applyCommand() *cobra.Command {
	var dryRun, prune bool
	c := newCommand("apply FILE", "Make the cluster match a site file", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		content, err := readInput(args[0], inv.command.InOrStdin(), site.FileMax)
		if err != nil {
			return err
		}
		name := inputName(args[0])
		file, err := site.Read(name, filepath.Dir(args[0]), content)
		if err != nil {
			return withCode(codes.InvalidArgument, err)
		}
		changes, err := site.Plan(ctx, inv.siteCluster(), file, prune)
		if _, fromCluster := status.FromError(err); !fromCluster {
			return withCode(codes.InvalidArgument, err)
		} else if err != nil {
			return err
		}
		if !dryRun {
			if err := inv.confirmChanges(changes); err != nil {
				return err
			}
		}
		return inv.apply(ctx, name, changes, dryRun)
	})
	c.Long = c.Short + `.

FILE is YAML as "ashlar config show" prints it, or - for stdin. The command
checks the whole file, and then creates and changes what differs. A second run
changes nothing, and an interrupted run can be repeated.

What the file omits stays as it is. With --prune, the objects that a section of
the file omits are removed, and omitted keys return to their defaults. A volume
is never deleted or shrunk.

The cluster refuses what it refuses for other commands, and the run stops there.
` + hostsQuestionHelp + `

With --dry-run, the exit status is 0 without differences, 2 with differences,
and 1 after an error. The file is described in docs/site-file.md.`
	c.Example = "  ashlar apply site.yaml --dry-run\n  ashlar apply site.yaml\n  ashlar apply site.yaml --prune"
	c.Flags().BoolVar(&dryRun, "dry-run", false, "print the differences, and change nothing")
	c.Flags().BoolVar(&prune, "prune", false, "also remove what the file's sections omit, except volumes")
	addYesFlag(c)
	markLongRunning(c)
	return c
}

// confirmChanges asks about the harm that is known before the first change.
func (inv *invocation) confirmChanges(changes []*site.Change) error {
	h := harm{Answer: "yes"}
	for _, c := range changes {
		if c.Harm() != "" {
			h.Effects = append(h.Effects, c.Subject()+": "+c.Harm())
		}
	}
	if len(h.Effects) == 0 {
		return nil
	}
	return inv.confirm(h)
}

// apply makes the changes, and prints each when it is made.
func (inv *invocation) apply(ctx context.Context, file string, changes []*site.Change, dryRun bool) error {
	do := func(c *site.Change) error {
		if dryRun {
			return nil
		}
		return inv.makeChange(ctx, c)
	}
	done := 0
	failed, err := site.Run(changes, do, func(c *site.Change) {
		done++
		if !inv.JSON {
			writeRow(inv.Out, c)
		}
	})
	if err != nil {
		return inv.applyError(file, failed, err, done, len(changes))
	}
	err = inv.Print(applyOut{len(changes) > 0 && !dryRun, orEmpty(changes)}, func(w io.Writer) {
		switch {
		case len(changes) == 0:
			writeRow(w, "Nothing to change.")
		case dryRun:
			writeRow(w, "Would make "+format.Counted(len(changes), "change")+".")
		default:
			writeRow(w, "Made "+format.Counted(len(changes), "change")+".")
		}
	})
	if err == nil && dryRun && len(changes) > 0 {
		return &ExitError{Status: exitDiffers}
	}
	return err
}

func (inv *invocation) makeChange(ctx context.Context, c *site.Change) error {
	ctx, cancel := context.WithTimeout(ctx, inv.Timeout)
	defer cancel()
	if c.Action == site.Remove && c.Group != "" {
		return inv.takeFromHosts(ctx, harm{Answer: "yes"}, c.Make)
	}
	return inv.withConsent(ctx, harm{Answer: "yes"}, c.Make)
}

var quotedCommand = regexp.MustCompile(`\(ashlar [^)]*\)`)

// namesFlag reports whether a refusal names a flag, other than as a part of a whole command.
func namesFlag(message string) bool {
	return strings.Contains(quotedCommand.ReplaceAllString(message, ""), " --")
}

// applyError says where a run has stopped, and how to continue.
func (inv *invocation) applyError(file string, c *site.Change, err error, done, all int) error {
	if c.Line != 0 {
		file = fmt.Sprintf("%s:%d", file, c.Line)
	}
	text := fmt.Sprintf("%s: %s: %v\n", file, c.Subject(), explainError(err, strings.Join(inv.Meta, ",")))
	_, refused := status.FromError(err)
	switch {
	case adminapi.Advice(err, action.Shared) != "":
		text += "In a site file, that is \"shared: true\" in the host group.\n"
	case adminapi.Advice(err, action.ExistingPrefix) != "":
		text += "In a site file, that is \"existing: true\" in the user.\n"
	case refused && adminapi.Advice(err, action.Confirmed) == "" && namesFlag(status.Convert(err).Message()):
		text += "apply overrides no refusal: such flags belong to " + c.Command() + ".\n"
	}
	return &callError{text + fmt.Sprintf("The run has made %d of %s. The next one continues from there.", done, format.Counted(all, "change")), err}
}
