package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

const (
	// victim is the chunkserver whose disk is replaced.
	victim = "chunkserver-3"
	// rebuildMax bounds one rebuild, and pollEvery is the resolution of its duration.
	rebuildMax = 30 * time.Minute
	pollEvery  = 50 * time.Millisecond
)

// result describes one rebuild. cpu is the CPU time of all chunkservers.
type result struct {
	bytes     int
	took, cpu time.Duration
}

// rate is in bytes per second.
func (r result) rate() float64 { return float64(r.bytes) / r.took.Seconds() }

// rebuild replaces a disk and waits until its replicas are rebuilt. It calls begin when the first operation has started.
func (b *bench) rebuild(ctx context.Context, name string, begin func()) (r result, err error) {
	ctx, cancel := context.WithTimeout(ctx, rebuildMax)
	defer cancel()
	lost, err := b.replaceDisk(ctx)
	if err != nil {
		return r, err
	}
	if err := b.await(ctx, true, func(c *metav1.Copyset) bool { return c.GetOperation() != nil }); err != nil {
		return r, err
	}
	begin()
	pids := b.c.PIDs("chunkserver")
	began := time.Now()
	before, err := cluster.CPU(pids)
	if err != nil {
		return r, err
	}
	var profiles errgroup.Group
	profiles.Go(func() error { return b.profile(ctx, name) })
	err = b.await(ctx, false, func(c *metav1.Copyset) bool {
		return c.GetOperation() != nil || slices.ContainsFunc(c.GetPeers(), func(p *metav1.Peer) bool { return p.GetChunkserver() == lost })
	})
	r.bytes = b.mib*mib + hostBytes
	r.took = time.Since(began)
	after, cpuErr := cluster.CPU(pids)
	r.cpu = after - before
	return r, errors.Join(err, cpuErr, profiles.Wait())
}

// replaceDisk restarts the victim with an empty directory, and returns its old id.
func (b *bench) replaceDisk(ctx context.Context) (lost uint64, _ error) {
	list, err := b.admin.ListChunkservers(ctx, &metav1.ListChunkserversRequest{})
	if err != nil {
		return 0, err
	}
	for _, s := range list.GetChunkservers() {
		lost = max(lost, s.GetId()) // the victim always registers last
	}
	if err := b.c.Kill(victim); err != nil {
		return 0, err
	}
	dir := filepath.Join(b.c.Dir(), victim)
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700), uncache(b.c.Dir())); err != nil {
		return 0, err
	}
	return lost, b.c.StartRole(ctx, victim)
}

// await waits until some copyset matches, or with some unset until none does.
func (b *bench) await(ctx context.Context, some bool, match func(*metav1.Copyset) bool) error {
	for {
		list, err := b.admin.ListCopysets(ctx, &metav1.ListCopysetsRequest{})
		if err != nil || slices.ContainsFunc(list.GetCopysets(), match) == some {
			return err
		}
		time.Sleep(pollEvery)
	}
}

// profile saves a CPU profile of each running chunkserver, if -profiles is set.
func (b *bench) profile(ctx context.Context, name string) error {
	if b.profiles == "" {
		return nil
	}
	list, err := b.admin.ListChunkservers(ctx, &metav1.ListChunkserversRequest{})
	if err != nil {
		return err
	}
	var g errgroup.Group
	all := list.GetChunkservers()
	for role, s := range map[string]*metav1.Chunkserver{"source-1": all[0], "source-2": all[1], "destination": all[len(all)-1]} {
		g.Go(func() error {
			return download(ctx, "http://"+s.GetAdminAddress()+"/debug/pprof/profile?seconds=3", filepath.Join(b.profiles, name+"-"+role+".pprof"))
		})
	}
	return g.Wait()
}

func download(ctx context.Context, url, name string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", url, resp.Status)
	}
	if err != nil {
		return err
	}
	return os.WriteFile(name, body, 0o600)
}
