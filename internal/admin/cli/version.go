package cli

import (
	"context"
	"io"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// versionOut describes this program, in JSON.
type versionOut struct {
	Version string `json:"version"`
	// Commit and CommitTime are empty if the program was built without information from git.
	Commit     string `json:"commit"`
	CommitTime string `json:"commit_time"`
	Dirty      bool   `json:"dirty"`
	// NewestLevel is the highest feature level that the program supports.
	NewestLevel uint32 `json:"newest_level"`
	Go          string `json:"go"`
	Platform    string `json:"platform"`
}

// VersionCommand returns the command that prints the version of this program.
func VersionCommand() *cobra.Command {
	c := newLocalCommand("version", "Print the version", cobra.NoArgs, func(_ context.Context, inv *invocation, _ []string) error {
		b := daemon.ThisBuild
		o := versionOut{
			Version: daemon.Version, Commit: b.Commit, Dirty: b.Dirty, NewestLevel: uint32(level.Newest),
			Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH,
		}
		if !b.Time.IsZero() {
			o.CommitTime = b.Time.UTC().Format(time.RFC3339)
		}
		return inv.Print(o, func(w io.Writer) { writeRow(w, "ashlar version "+o.Version) })
	})
	c.Long = `Print the version of this program.

The part after "+g" is the commit, and "dirty" marks uncommitted changes. A build
between two releases also has the time of its commit. For the versions of the
running daemons, use "ashlar cluster upgrade status".`
	c.Example = "  ashlar version\n  ashlar version -o json"
	_ = c.Flags().MarkHidden("timeout") // it has no effect here
	addCompletion(c)
	return c
}
