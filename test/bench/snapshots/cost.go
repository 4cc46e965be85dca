package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

const (
	costBytes = 256 << 20
	// turnTime is the length of a measurement, hourTime that of the writes between two of the 24 snapshots.
	turnTime = 3 * time.Second
	hourTime = 300 * time.Millisecond
)

// written is a volume with random writes.
type written struct {
	name      string
	snapshots int
	client    *load.Client
	taken     int
	total     load.Hist
}

// cost prints the rows of the random writes. A volume with snapshots gets a new one in the place of its oldest before each
// turn, so that its writes are the first ones after a cut.
func (b *bench) cost(ctx context.Context, turns int) error {
	all := []*written{{name: "cost-0"}, {name: "cost-1", snapshots: 1}, {name: "cost-24", snapshots: 24}}
	for _, v := range all {
		if err := b.prepare(ctx, v); err != nil {
			return err
		}
		defer v.client.Close()
	}
	for turn := range turns {
		for i := range all {
			v := all[(i+turn)%len(all)]
			if err := b.rotate(ctx, v); err != nil {
				return err
			}
			time.Sleep(2 * time.Second) // the sweep ends
			r, err := v.write(ctx, turnTime)
			if err != nil {
				return err
			}
			v.total.Merge(&r.Latency)
		}
	}
	fmt.Print("\n| snapshots | 4 KiB writes per second, depth 32 | p50 | p99 |\n|---|---|---|---|\n")
	for _, v := range all {
		fmt.Printf("| %d | %.0f | %s | %s |\n", v.snapshots, float64(v.total.N())/(float64(turns)*turnTime.Seconds()), ms(v.total.Quantile(0.5)), ms(v.total.Quantile(0.99)))
	}
	began := time.Now()
	_, err := b.c.AdminUntil(ctx, "volume", "export", fmt.Sprint(all[1].name, "@s", all[1].taken), filepath.Join(b.c.Dir(), "export.raw"))
	fmt.Printf("\nexport of %d MiB: %.0f MiB/s\n", costBytes>>20, costBytes>>20/time.Since(began).Seconds())
	return err
}

// prepare makes a volume, fills it, and takes its snapshots between random writes.
func (b *bench) prepare(ctx context.Context, v *written) error {
	iqn := "iqn.2026-12.dev.ashlar:" + v.name
	for _, args := range [][]string{
		{"volume", "create", v.name, "--size", fmt.Sprint(costBytes)},
		{"target", "create", iqn},
		{"target", "map", iqn, "--lun", "0", "--volume", v.name},
		{"target", "allow", iqn, "--initiator", "*"},
	} {
		if _, err := b.c.Admin(ctx, args...); err != nil {
			return err
		}
	}
	v.client = load.NewClient(initiator.Config{Target: iqn, Name: "iqn.2026-12.dev.ashlar:bench"}, b.c.Portals[0])
	s, err := v.client.Session(ctx)
	data := make([]byte, 1<<20)
	for i := range data {
		data[i] = byte(i%255 + 1)
	}
	for at := 0; at < costBytes && err == nil; at += len(data) {
		err = s.Write(ctx, uint64(at/512), 512, data)
	}
	for hour := 0; hour < 24 && err == nil; hour++ {
		_, err = v.write(ctx, hourTime)
		err = errors.Join(err, b.rotate(ctx, v))
	}
	return err
}

// rotate takes a snapshot of a volume that has any, and deletes the one that is too many.
func (b *bench) rotate(ctx context.Context, v *written) error {
	if v.snapshots == 0 {
		return nil
	}
	v.taken++
	_, err := b.admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: []string{v.name}, Name: fmt.Sprint("s", v.taken)})
	if err == nil && v.taken > v.snapshots {
		_, err = b.admin.DeleteSnapshot(ctx, &metav1.DeleteSnapshotRequest{Volumes: []string{v.name}, Name: fmt.Sprint("s", v.taken-v.snapshots)})
	}
	return err
}

func (v *written) write(ctx context.Context, d time.Duration) (load.Report, error) {
	l := load.New(v.client, load.Config{Blocks: costBytes / load.BlockLen, Depth: 32, MaxBlocks: 1, Seed: uint64(time.Now().UnixNano())})
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	l.Run(ctx)
	r := l.Report()
	if len(r.Errors) > 0 {
		return r, fmt.Errorf("%s: %q", v.name, r.Errors)
	}
	return r, nil
}
