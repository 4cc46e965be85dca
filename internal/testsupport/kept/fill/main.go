// Command fill fills a cluster for package kept, and prints its description: fill METASERVER PORTAL DIR [ASHLAR]. With the binary ASHLAR it fills
// a closed cluster.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/kept"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "fill:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 3 && len(args) != 4 {
		return errors.New("usage: fill METASERVER PORTAL DIR [ASHLAR]")
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	client, err := kept.Dial(args[2], args[0])
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	c := kept.Cluster{Admin: client.Admin(), Portal: args[1]}
	if len(args) == 4 {
		command := func(ctx context.Context, a ...string) *exec.Cmd { return exec.CommandContext(ctx, args[3], a...) }
		return fillClosed(ctx, kept.Closed{Cluster: c, Trust: client.Trust(), Dir: args[2], Meta: args[0], Command: command})
	}
	if err := c.Fill(ctx); err != nil {
		return err
	}
	if err := c.Check(ctx); err != nil {
		return err
	}
	text, err := c.Describe(ctx)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(os.Stdout, text)
	return err
}

func fillClosed(ctx context.Context, c kept.Closed) error {
	if err := c.Fill(ctx); err != nil {
		return err
	}
	if err := c.Check(ctx); err != nil {
		return err
	}
	if _, err := c.Run(ctx, "metadata", "backup", filepath.Join(c.Dir, kept.BackupFile)); err != nil {
		return err
	}
	text, err := c.Describe(ctx)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(os.Stdout, text)
	return err
}
