// Command clones measures many clones of one image, on this machine.
//
//	go run ./test/bench/clones [flags]          make bench NAME=clones ARGS="-gib 1"
//
// It starts "ashlar dev --separate", imports an image without zeroes, and clones its snapshot. Each clone gets random writes.
// Then it measures 4 KiB at depth 32 alternately with volumes without a base: one clone, and all clones together. Reads are
// compared with the volume of the image, and writes with empty volumes. Each block has its number, which each read checks.
package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/test/bench/internal/harness"
)

const (
	block = 4096
	depth = 32
	// turnTime is the length of a measurement.
	turnTime = 2 * time.Second
)

func main() { harness.Main("clones", run) }

type bench struct {
	c       *cluster.Cluster
	admin   metav1.AdminClient
	blocks  uint64
	clients []*load.Client
}

func run(ctx context.Context, args []string) error {
	var binary string
	f := harness.Flags("clones", &binary)
	gib := f.Uint64("gib", 10, "size of the image in GiB; the disk needs room for three copies")
	clones := f.Int("clones", 100, "number of clones")
	writes := f.Int64("writes", 1000, "random writes to each clone before the turns")
	turns := f.Int("turns", 6, "turns of each measurement")
	if err := f.Parse(args); err != nil {
		return err
	}
	binary, err := filepath.Abs(binary)
	if err != nil {
		return err
	}
	options := cluster.Options{Binary: binary, Volume: "demo=64MiB"}
	return harness.WithCluster(ctx, "clones", options, func(c *cluster.Cluster, admin metav1.AdminClient) error {
		b := &bench{c: c, admin: admin, blocks: *gib << 30 / block}
		defer b.close()
		if err := b.image(ctx, binary); err != nil {
			return err
		}
		all, err := b.clone(ctx, *clones, *writes)
		if err != nil {
			return err
		}
		return b.compare(ctx, all, *turns)
	})
}

func (b *bench) close() {
	for _, c := range b.clients {
		c.Close()
	}
}

// stamp makes p the content of block n.
func stamp(p []byte, n uint64) {
	binary.LittleEndian.PutUint64(p, n)
	p[block-1] = 1
}

// image imports the volume golden, and takes its snapshot.
func (b *bench) image(ctx context.Context, binary string) error {
	r, w := io.Pipe()
	var g errgroup.Group
	g.Go(func() (err error) {
		p := make([]byte, 256*block)
		for n := uint64(0); n < b.blocks && err == nil; n++ {
			stamp(p[n%256*block:], n)
			if n%256 == 255 {
				_, err = w.Write(p)
			}
		}
		return errors.Join(err, w.Close())
	})
	began := time.Now()
	cmd := exec.CommandContext(ctx, binary, "volume", "create", "golden", "--from", "-", "--size", fmt.Sprint(b.blocks*block), "--meta", strings.Join(b.c.Meta, ","))
	cmd.Stdin = r
	out, err := cmd.CombinedOutput()
	if err := errors.Join(err, r.Close(), g.Wait()); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	fmt.Printf("import of %d GiB: %.0f MiB/s\n", b.blocks*block>>30, float64(b.blocks*block>>20)/time.Since(began).Seconds())
	_, err = b.c.Admin(ctx, "volume", "snapshot", "create", "golden@v1")
	return err
}

// attach gives a volume a target, and logs in.
func (b *bench) attach(ctx context.Context, volume string) (*initiator.Session, error) {
	iqn := fmt.Sprintf("iqn.2026-12.dev.ashlar:%s.%d", volume, len(b.clients))
	_, err1 := b.admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn})
	_, err2 := b.admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: "*"}})
	_, err3 := b.admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: volume})
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, err
	}
	b.clients = append(b.clients, load.NewClient(initiator.Config{Target: iqn, Name: "iqn.2026-12.dev.ashlar:bench"}, b.c.Portals[0]))
	return b.clients[len(b.clients)-1].Session(ctx)
}

// clone makes the clones, writes to them, and prints their time and space.
func (b *bench) clone(ctx context.Context, n int, writes int64) (all []*initiator.Session, _ error) {
	var took load.Hist
	for i := range n {
		began := time.Now()
		v, err := b.admin.CloneVolume(ctx, &metav1.CloneVolumeRequest{Volume: "golden", Snapshot: "v1", Name: fmt.Sprint("clone-", i)})
		took.Add(time.Since(began))
		if err != nil {
			return nil, err
		}
		s, err := b.attach(ctx, v.GetName())
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	fmt.Printf("%d clones: p50 %v, longest %v each\n", n, took.Quantile(0.5).Round(time.Millisecond), took.Max().Round(time.Millisecond))
	done, err := b.random(ctx, all, true, func(done int64) bool { return done < writes*int64(n) })
	if err != nil {
		return nil, err
	}
	time.Sleep(turnTime) // the next heartbeats have the space
	list, err := b.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	var space uint64
	for _, v := range list.GetVolumes() {
		if v.GetBase() != nil {
			space += v.GetAllocated()
		}
	}
	fmt.Printf("%d MiB written to them at random: they take %d MiB in each copy\n", done*block>>20, space>>20)
	return all, err
}

// random reads or writes random blocks of random sessions while more says so, and returns their number.
func (b *bench) random(ctx context.Context, all []*initiator.Session, write bool, more func(done int64) bool) (int64, error) {
	var done atomic.Int64
	var g errgroup.Group
	for range depth {
		g.Go(func() (err error) {
			for p := make([]byte, block); err == nil && more(done.Load()); done.Add(1) {
				s := all[rand.IntN(len(all))]
				n := rand.Uint64N(b.blocks)
				if write {
					stamp(p, n)
					err = s.Write(ctx, n*block/512, 512, p)
				} else if err = s.Read(ctx, n*block/512, 512, p); err == nil && (binary.LittleEndian.Uint64(p) != n || p[block-1] != 1) {
					err = fmt.Errorf("block %d has other bytes", n)
				}
			}
			return err
		})
	}
	err := g.Wait()
	return done.Load(), err
}

// compare prints the rows of reads and writes. Each clone stands beside one session to a volume without a base.
func (b *bench) compare(ctx context.Context, clones []*initiator.Session, turns int) error {
	var full, empty []*initiator.Session
	for i := range clones {
		name := fmt.Sprint("plain-", i)
		if _, err := b.admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: name, Size: b.blocks * block}); err != nil {
			return err
		}
		f, err1 := b.attach(ctx, "golden")
		e, err2 := b.attach(ctx, name)
		if err := errors.Join(err1, err2); err != nil {
			return err
		}
		full, empty = append(full, f), append(empty, e)
	}
	fmt.Printf("\n| 4 KiB at depth %d | sessions | volumes without a base, IOPS | clones, IOPS | ratio |\n|---|---|---|---|---|\n", depth)
	for _, row := range []struct {
		name string
		own  []*initiator.Session
	}{{"reads", full}, {"writes", empty}} {
		for _, n := range []int{1, len(clones)} {
			rates, err := b.byTurns(ctx, [2][]*initiator.Session{row.own[:n], clones[:n]}, row.name == "writes", turns)
			if err != nil {
				return err
			}
			fmt.Printf("| %s | %d | %.0f | %.0f | %.2f |\n", row.name, n, rates[0], rates[1], rates[1]/rates[0])
		}
	}
	return nil
}

// byTurns returns the operations per second of two groups of sessions. Their order changes with each turn.
func (b *bench) byTurns(ctx context.Context, groups [2][]*initiator.Session, write bool, turns int) (rates [2]float64, _ error) {
	for k := range 2 * (1 + turns) {
		i := (k + k/2) % 2
		began := time.Now()
		done, err := b.random(ctx, groups[i], write, func(int64) bool { return time.Since(began) < turnTime })
		if err != nil {
			return rates, err
		}
		if k >= 2 { // the first turn fills the caches
			rates[i] += float64(done) / time.Since(began).Seconds() / float64(turns)
		}
	}
	return rates, nil
}
