package main

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// onSharedVolume reports whether a target is one of the engines that take turns on one volume of one cluster.
func onSharedVolume(name string) bool { return name == "gateway" || name == "gotgt-volume" }

// measureAll measures the targets with storage of their own, and then those on the shared volume. So the cluster takes no
// CPU time from the former.
func measureAll(ctx context.Context, opt options, results io.Writer) (all []result, err error) {
	shared := slices.DeleteFunc(slices.Clone(opt.targets), func(name string) bool { return !onSharedVolume(name) })
	opt.targets = slices.DeleteFunc(slices.Clone(opt.targets), onSharedVolume)
	all, err = measureRounds(ctx, opt, results)
	if err != nil || len(shared) == 0 {
		return all, err
	}

	dir, err := filepath.Abs(filepath.Join(opt.dir, "cluster"))
	if err != nil {
		return nil, err
	}
	if err := os.RemoveAll(dir); err != nil {
		return nil, err
	}
	opt.cluster, _, err = startCluster(ctx, opt, "ashlar", dir, fewDisks)
	if err != nil {
		return nil, err
	}
	opt.targets = shared
	more, err := measureRounds(ctx, opt, results)
	return append(all, more...), errors.Join(err, opt.cluster.Stop())
}

// sharedGateway returns the shared volume at the cluster's gateway. Only that process counts, as for the other engines.
func sharedGateway(c *cluster.Cluster) target {
	return target{unit: demoUnit(c), pids: map[string][]int{"gateway": c.PIDs("gateway")}, stop: func() error { return nil }}
}

// startGotgtVolume serves the shared volume with gotgt. It has the gateway's certificate, so both use TLS.
func startGotgtVolume(ctx context.Context, opt options) (target, error) {
	c := opt.cluster
	return startGotgt(ctx, opt, opt.gotgtVolume, "-volume", "demo", "-meta", c.Meta[0], "-identity-dir", filepath.Join(c.Dir(), "identity"))
}
