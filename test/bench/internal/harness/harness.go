// Package harness has what the benchmark commands share: their main function, their flags, and a temporary cluster.
package harness

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// Main calls run with the command's arguments and a context that Ctrl-C cancels. If run fails, it exits with status 1.
func Main(name string, run func(ctx context.Context, args []string) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
}

// Flags returns the flags of a benchmark. They begin with -binary, which is stored in binary.
func Flags(name string, binary *string) *flag.FlagSet {
	f := flag.NewFlagSet(name, flag.ContinueOnError)
	f.StringVar(binary, "binary", "bin/ashlar", "the program to measure")
	return f
}

// Numbers parses a list of positive numbers, separated by commas.
func Numbers(list string) ([]int, error) {
	var out []int
	for s := range strings.SplitSeq(list, ",") {
		if s == "" {
			continue
		}
		n, err := strconv.Atoi(s)
		if err != nil || n < 1 {
			return nil, fmt.Errorf("%q is not a number of 1 or more", s)
		}
		out = append(out, n)
	}
	return out, nil
}

// WithCluster starts "ashlar dev --separate" in a temporary directory, calls measure, stops the cluster and removes the
// directory.
func WithCluster(ctx context.Context, name string, options cluster.Options, measure func(*cluster.Cluster, metav1.AdminClient) error) (err error) {
	options.Binary, err = filepath.Abs(options.Binary)
	if err != nil {
		return err
	}
	options.Dir, err = os.MkdirTemp("", "ashlar-"+name+"-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(options.Dir) //nolint:errcheck // the directory is temporary
	c, err := cluster.Start(ctx, options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	meta, err := metaclient.Dial(c.Meta, metaclient.Options{})
	if err != nil {
		return err
	}
	defer meta.Close()
	return measure(c, meta.Admin())
}
