package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/contexts"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// contextOut is a context in JSON, without its token.
type contextOut struct {
	Name        string   `json:"name"`
	Current     bool     `json:"current"`
	Metaservers []string `json:"metaservers"`
}

func contextCommand() *cobra.Command {
	return newGroup("context", "Manage saved cluster addresses and tokens",
		contextAdd(), contextList(), contextUse(), contextRemove())
}

func contextAdd() *cobra.Command {
	var c *cobra.Command
	c = newLocalCommand("add CONTEXT TOKEN", "Save a user's token as a named context", cobra.ExactArgs(2),
		func(ctx context.Context, inv *invocation, args []string) error {
			v, err := readToken(ctx, args[1], c.InOrStdin())
			if err = cmp.Or(err, trust.CheckName(args[0])); err != nil {
				return err
			}
			listed := v.Metaservers
			if c.Flag("meta").Changed {
				v.Metaservers, _ = metaAddresses(c)
			}
			if err := inv.Connect(v.Metaservers, trust.User(v)); err != nil {
				return err
			}
			if _, err := inv.Trust.ShowTrust(ctx, &metav1.ShowTrustRequest{}); err != nil {
				return err
			}
			return changeContexts(inv, func(f *contexts.File) error {
				if old, ok := f.Contexts[args[0]]; ok && !old.SameCluster(v) {
					return fmt.Errorf("the context %q already exists for the cluster at %s: choose another name, or remove it first", args[0], format.List(old.Metaservers))
				}
				f.Set(args[0], v)
				f.SetListed(args[0], listed)
				f.Current = cmp.Or(f.Current, args[0])
				return nil
			})
		})
	c.Long = c.Short + `.

The token is verified with the cluster before it is saved. If TOKEN is -, it is
read from stdin.

Each command that uses the context stores the cluster's current metaservers in
it. Addresses that you give here with --meta stay. If all metaservers have moved
since the last command, run one with --context CONTEXT --meta HOST:PORT.`
	c.Example = "  ashlar context add production - < token.txt"
	addMetaFlag(c)
	metaOfToken(c)
	return c
}

func contextList() *cobra.Command {
	return newLocalCommand("list", "List contexts", cobra.NoArgs, func(_ context.Context, inv *invocation, _ []string) error { return printContexts(inv) })
}

func contextUse() *cobra.Command {
	c := newLocalCommand("use CONTEXT", "Set the current context", cobra.ExactArgs(1),
		func(_ context.Context, inv *invocation, args []string) error {
			return changeContexts(inv, func(f *contexts.File) error {
				f.Current = args[0]
				return f.CheckExists(args[0])
			})
		})
	c.Long = c.Short + `.

Commands use the current context unless --context or --meta is given.`
	c.Example = "  ashlar context use production"
	return c
}

func contextRemove() *cobra.Command {
	c := newLocalCommand("remove CONTEXT", "Remove a context", cobra.ExactArgs(1),
		func(_ context.Context, inv *invocation, args []string) error {
			return changeContexts(inv, func(f *contexts.File) error {
				err := f.CheckExists(args[0])
				delete(f.Contexts, args[0])
				if f.Current == args[0] {
					f.Current = ""
				}
				return err
			})
		})
	c.Long = c.Short + `.

The token remains valid until it expires or is revoked with
"ashlar user remove".`
	c.Example = "  ashlar context remove production"
	return c
}

// changeContexts updates the contexts file and prints the contexts.
func changeContexts(inv *invocation, change func(*contexts.File) error) error {
	if err := contexts.Update(change); err != nil {
		return err
	}
	return printContexts(inv)
}

func printContexts(inv *invocation) error {
	f, err := contexts.Load()
	if err != nil {
		return err
	}
	out := []contextOut{}
	for _, name := range f.Names() {
		out = append(out, contextOut{name, name == f.Current, f.Contexts[name].Metaservers})
	}
	return inv.Print(out, func(w io.Writer) {
		writeRow(w, "NAME", "CURRENT", "METASERVERS")
		for _, c := range out {
			writeRow(w, c.Name, format.YesNo(c.Current), format.List(c.Metaservers))
		}
	})
}
