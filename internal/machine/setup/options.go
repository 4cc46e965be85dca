package setup

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Options are the flags of "ashlar setup". An empty value selects the default.
type Options struct {
	// Token is nil for the machine that creates the cluster.
	Token *trust.Invitation
	// Recover is nil unless the machine recovers a cluster from its disks.
	Recover *RecoverOptions
	// Meta are addresses of metaservers. They replace those in Token, or are added to those that a machine has learned.
	Meta []string

	Name, Zone, Address string
	// Portals are HOST or HOST:PORT.
	Portals []string
	// Announce, unless it is nil, sets the gateway's key announce.
	Announce *bool
	// Peers are NAME=ADDRESS: the new addresses of other machines.
	Peers []string
	// Force accepts a new Address that the machine does not have yet, metadata on an ashlar volume, or a recovery key file that
	// has only the right disk key.
	Force bool
	// Confirmed says that a machine which moves without any of its disks is no copy.
	Confirmed bool

	// Disks are directories and devices. Format allows formatting the devices. Erase allows destroying unknown data, and that of
	// chunkservers that the cluster has removed.
	Disks         []string
	Pool          string
	Format, Erase bool
	// Encrypt is as in disks.Request.
	Encrypt *bool

	Etcd ExternalEtcd

	// Timeout bounds each step.
	Timeout time.Duration
	// Ask asks a question and returns the answer, or proposal if that is empty. It is nil without a terminal.
	Ask func(ctx context.Context, question, proposal string) (string, error)
	// Note prints a line of progress or a warning.
	Note func(format string, args ...any)
	// Print prints the result.
	Print func(*Result) error
}

// command returns the command line that is equivalent to the options, with a placeholder for the token.
func (o *Options) command() string {
	line := commandLine{"ashlar", "setup"}
	switch {
	case o.Token != nil:
		line.add("join", "TOKEN")
	case o.Recover != nil:
		line = commandLine{"ashlar", "recover"}
	}
	if o.Recover != nil {
		line.add("recovery-key-file", o.Recover.KeyFile)
		line.add("metadata-file", o.Recover.MetadataFile)
	}
	if o.Recover != nil && o.Force {
		line = append(line, "--force")
	}
	line.add("meta", strings.Join(o.Meta, ","))
	line.add("name", o.Name)
	if o.Recover == nil { // a recovery finds the zone and the gateway's settings in the metadata
		line.add("zone", o.Zone)
	}
	line.add("address", o.Address)
	line.add("portal", o.Portals...)
	if o.Announce != nil && o.Recover == nil {
		line = append(line, "--announce="+strconv.FormatBool(*o.Announce))
	}
	line.add("disk", o.Disks...)
	if o.Format {
		line = append(line, "--format")
	}
	if o.Encrypt != nil && *o.Encrypt {
		line = append(line, "--encrypt")
	} else if o.Encrypt != nil {
		line = append(line, "--encrypt=false")
	}
	if o.Erase {
		line = append(line, "--erase")
	}
	line.add("pool", o.Pool)
	return append(line, o.Etcd.flags()...).String()
}

// JoinCommand returns the command with which a new machine joins. On a terminal it asks for the machine's disks.
func JoinCommand(token string) string { return "ashlar setup --join " + token }

// commandLine holds words that are quoted for a POSIX shell.
type commandLine []string

func (l commandLine) String() string { return strings.Join(l, " ") }

// add adds a flag for each value that is not empty.
func (l *commandLine) add(flag string, values ...string) {
	for _, v := range values {
		if v != "" {
			*l = append(*l, "--"+flag, quote(v))
		}
	}
}

// quote quotes a word for a POSIX shell if necessary.
func quote(word string) string { return action.QuoteUnless(word, "/._-:,@=+") }
