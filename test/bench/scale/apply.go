package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/test/bench/internal/harness"
)

// applySite applies a file with n volumes twice to a new cluster, and prints the cluster's own file.
func applySite(ctx context.Context, options cluster.Options, n int) error {
	dir, err := os.MkdirTemp("", "ashlar-site-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // the directory is temporary
	file := filepath.Join(dir, "site.yaml")
	if err := os.WriteFile(file, []byte(harness.SiteFile(n)), 0o600); err != nil {
		return err
	}
	return harness.WithCluster(ctx, "scale", options, func(c *cluster.Cluster, _ metav1.AdminClient) error {
		row := fmt.Sprintf("| %d |", n)
		for _, step := range []struct {
			args []string
			want string
		}{
			{[]string{"apply", file}, "\nMade "},
			{[]string{"apply", file}, "Nothing to change."},
			{[]string{"config", "show"}, harness.VolumeName(n - 1)},
		} {
			var out []byte
			took, err := timed(func() (err error) { out, err = c.AdminUntil(ctx, step.args...); return err })
			if err != nil {
				return err
			}
			if !strings.Contains(string(out), step.want) {
				return fmt.Errorf("ashlar %s does not print %q", step.args[0], step.want)
			}
			row += fmt.Sprintf(" %v |", ms(took))
		}
		fmt.Println(row)
		return nil
	})
}
