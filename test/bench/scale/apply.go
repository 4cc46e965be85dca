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

const volumesPerGroup, hostsPerGroup = 50, 4

// siteFile returns a site file with n volumes, each a LUN of a host group.
func siteFile(n int) string {
	var volumes, groups strings.Builder
	for i := range n {
		fmt.Fprintf(&volumes, "  %s: {size: 1GiB, labels: {team: t%d}}\n", volumeName(i), i%7)
		if group := i / volumesPerGroup; i%volumesPerGroup == 0 {
			fmt.Fprintf(&groups, "  group-%d:\n    hosts:\n", group)
			for host := range hostsPerGroup {
				fmt.Fprintf(&groups, "      iqn.2026-12.com.example:host-%d-%d: host-%[1]d-%[2]d\n", group, host)
			}
			groups.WriteString("    luns:\n")
		}
		fmt.Fprintf(&groups, "      %d: %s\n", i%volumesPerGroup, volumeName(i))
	}
	return "volumes:\n" + volumes.String() + "host-groups:\n" + groups.String()
}

// applySite applies a file with n volumes twice to a new cluster, and prints the cluster's own file.
func applySite(ctx context.Context, options cluster.Options, n int) error {
	dir, err := os.MkdirTemp("", "ashlar-site-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // the directory is temporary
	file := filepath.Join(dir, "site.yaml")
	if err := os.WriteFile(file, []byte(siteFile(n)), 0o600); err != nil {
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
			{[]string{"config", "show"}, volumeName(n - 1)},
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
