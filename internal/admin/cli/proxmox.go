package cli

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/hosts/host"
	"github.com/ashlar-storage/ashlar/internal/hosts/hostcmd"
	"github.com/ashlar-storage/ashlar/internal/hosts/proxmox"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// proxmoxCall is a running operation of "ashlar proxmox". Each operation uses only some of the arguments.
type proxmoxCall struct {
	proxmox.Storage
	inv   *invocation
	stdin io.Reader

	tokenFile                   string
	disk, snapshot, guest, name string
	size                        uint64
	rename                      bool
}

// ProxmoxCommand returns the command that the Proxmox VE storage plugin runs. It is hidden, and may change in any release:
// the plugin's package requires the same version of this program.
func ProxmoxCommand() *cobra.Command {
	var p proxmoxCall
	var c *cobra.Command
	c = newLocalCommand("proxmox OPERATION", "Run an operation of the Proxmox VE storage plugin", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			p.inv, p.stdin = inv, c.InOrStdin()
			inv.Err.Stop()
			if args[0] == "import" { // it bounds each of its steps
				ctx = c.Context()
			}
			if err := p.connect(ctx, args[0]); err != nil {
				return err
			}
			out, err := p.run(ctx, args[0])
			if err != nil {
				return p.explain(err)
			}
			return printJSON(inv.Out, out)
		})
	c.Hidden = true
	f := c.Flags()
	f.StringVar(&p.ID, "storage", "", "`ID` of the storage")
	f.StringVar(&p.Prefix, "prefix", "", "`PREFIX` of its volumes")
	f.StringVar(&p.Pool, "pool", "default", "`POOL` of new disks")
	f.StringVar(&p.tokenFile, "token-file", "-", "read the token from `FILE`, or from standard input for -")
	f.StringVar(&p.Node, "node", "", "`NAME` of this node")
	f.StringVar(&p.GuestNode, "guest-node", "", "`NAME` of the node that has the disk's guest")
	f.StringVar(&p.Root, "root", "/", "for tests: `DIR` that has /dev, /run and /var")
	f.StringVar(&p.disk, "disk", "", "`NAME` of the disk")
	f.StringVar(&p.snapshot, "snapshot", "", "`NAME` of its snapshot")
	f.StringVar(&p.guest, "guest", "", "`VMID` of the guest that gets a disk")
	f.StringVar(&p.name, "name", "", "`NAME` of that disk (default: the first free one)")
	f.Uint64Var(&p.size, "size", 0, "size in `BYTES`")
	f.BoolVar(&p.rename, "rename", false, "import under another name if the disk exists")
	return c
}

func (p *proxmoxCall) connect(ctx context.Context, operation string) error {
	text := "-"
	if p.tokenFile != "-" {
		var err error
		if text, err = readText(p.tokenFile, p.stdin); err != nil {
			return fmt.Errorf("%w\nTo set the token: pvesm set %s --keyring FILE", err, p.ID)
		}
	}
	token, err := readToken(ctx, text, p.stdin)
	if err != nil {
		return fmt.Errorf("%w\nThe option --keyring takes a file with the output of \"ashlar user create\"", err)
	}
	if err := p.inv.Connect(token.Metaservers, trust.User(token)); err != nil {
		return err
	}
	p.Admin = p.inv.Admin
	p.Users = p.inv.Trust
	p.Warn = p.inv.Err.Note
	portals := (&hostcmd.Host{Admin: p.Admin}).Portals
	if p.Manager, err = host.New(host.Options{StateDir: p.stateDir(), Log: noteLog(p.inv), Portals: portals}); err != nil {
		return err
	}
	if operation == "check" { // it may choose the prefix first
		return nil
	}
	return p.Validate()
}

func (p *proxmoxCall) stateDir() string { return filepath.Join(p.Root, hostcmd.DefaultStateDir) }

func (p *proxmoxCall) startService(ctx context.Context) {
	(&hostFlags{stateDir: p.stateDir()}).startService(ctx, p.inv, &host.Attachment{})
}

// run returns the result of an operation.
func (p *proxmoxCall) run(ctx context.Context, operation string) (any, error) {
	var nothing struct{}
	switch operation {
	case "check":
		err := p.Check(ctx)
		return map[string]string{"prefix": p.Prefix}, err
	case "status":
		return p.Status(ctx)
	case "list":
		return p.List(ctx)
	case "show":
		return p.Show(ctx, p.disk)
	case "allocate":
		return p.Allocate(ctx, p.guest, p.name, p.size)
	case "import":
		return p.Import(ctx, p.disk, p.stdin, proxmox.ImportOptions{Rename: p.rename, Step: p.inv.Timeout, Activated: p.startService})
	case "free":
		return nothing, p.Free(ctx, p.disk)
	case "resize":
		return nothing, p.Resize(ctx, p.disk, p.size)
	case "rename":
		return p.Rename(ctx, p.disk, p.guest, p.name)
	case "template":
		return p.Template(ctx, p.disk)
	case "clone":
		return p.Clone(ctx, p.disk, p.snapshot, p.guest)
	case "snapshot":
		return nothing, p.Snapshot(ctx, p.disk, p.snapshot)
	case "delete-snapshot":
		return nothing, p.DeleteSnapshot(ctx, p.disk, p.snapshot)
	case "check-rollback":
		return nothing, p.CheckRollback(ctx, p.disk, p.snapshot)
	case "rollback":
		return nothing, p.Rollback(ctx, p.disk, p.snapshot)
	case "activate":
		a, err := p.Activate(ctx, p.disk, p.snapshot)
		if err == nil {
			p.startService(ctx)
		}
		return a, err
	case "deactivate":
		return nothing, p.Deactivate(ctx, p.disk, p.snapshot)
	}
	return nil, fmt.Errorf("unknown operation %q: the packages ashlar and ashlar-proxmox must have the same version", operation)
}

// explain replaces the advice of other commands, which is about flags that the plugin's users do not have.
func (p *proxmoxCall) explain(err error) error {
	switch st := status.Convert(err); {
	case st.Code() == codes.Unauthenticated:
		return &callError{fmt.Sprintf("%s\nTo replace the token: pvesm set %s --keyring FILE", st.Message(), p.ID), err}
	case (st.Code() == codes.DeadlineExceeded || st.Code() == codes.Unavailable) && len(st.Details()) == 0:
		return &callError{fmt.Sprintf("the ashlar cluster does not respond: %s\nCheck that this node reaches the metaservers at %s, "+
			"and see \"ashlar cluster status\".", st.Message(), strings.Join(p.inv.Meta, ",")), err}
	}
	return err
}
