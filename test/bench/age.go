package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// dailyChange is the share of a volume that hosts overwrite in a day.
	dailyChange = 0.03
	// progressEvery is the time between two lines of progress.
	progressEvery = 10 * time.Second
	// lightPause is the time between two requests of a light load.
	lightPause = 10 * time.Millisecond
	// quickCheckpoints shortens the pauses between the passes of defragmentation, which take only seconds on a small disk.
	quickCheckpoints = 3 * time.Second
)

// age overwrites the unit as often as the options say, at full speed. It takes their snapshots on the way.
func age(ctx context.Context, t *trial) error {
	perDay := t.opt.ageing.snapshotsPerDay
	step := int64(dailyChange*float64(t.opt.size)) / int64(max(perDay, 1))
	total := int64(t.opt.ageing.overwrites * float64(t.opt.size))
	changes := newChurn(t.opt.size)
	var printed time.Time
	for n := 0; changes.bytes < total; n++ {
		if err := changes.applyUntil(ctx, t.tg.unit, min(int64(n+1)*step, total)); err != nil {
			return fmt.Errorf("ageing: %w", err)
		}
		if perDay > 0 {
			if err := t.tg.rotateSnapshots(ctx, n, perDay); err != nil {
				return err
			}
		}
		if time.Since(printed) >= progressEvery || changes.bytes >= total {
			printed = time.Now()
			t.progress(ctx, fmt.Sprintf("overwritten %.1f times", float64(changes.bytes)/float64(t.opt.size)))
		}
	}
	return nil
}

// rotateSnapshots takes snapshot number n, and deletes the oldest if there are more than keep.
func (t target) rotateSnapshots(ctx context.Context, n, keep int) error {
	_, err := t.cluster.Admin(ctx, "volume", "snapshot", "create", fmt.Sprint("demo@s", n))
	if err == nil && n >= keep {
		_, err = t.cluster.Admin(ctx, "volume", "snapshot", "delete", fmt.Sprint("demo@s", n-keep))
	}
	return err
}

// deleteSnapshots deletes the snapshots of the unit.
func (t target) deleteSnapshots(ctx context.Context) error {
	out, err := t.cluster.Admin(ctx, "volume", "snapshot", "list", "demo", "--output", "json")
	if err != nil {
		return err
	}
	var snapshots []struct{ Name string }
	if err := json.Unmarshal(out, &snapshots); err != nil {
		return fmt.Errorf("the list of snapshots: %w", err)
	}
	for _, s := range snapshots {
		if _, err := t.cluster.Admin(ctx, "volume", "snapshot", "delete", "demo@"+s.Name); err != nil {
			return err
		}
	}
	return nil
}

// progress prints a line of progress, with the fragmentation of a cluster's disks if they tell it.
func (t *trial) progress(ctx context.Context, text string) {
	if f, err := t.tg.fragmentation(ctx); err == nil {
		text += fmt.Sprintf("; on each disk %.1f fragments per MiB at the last pass, %.0f MiB moved", f.perMiB, f.moved/mib)
	}
	fmt.Fprintf(os.Stderr, "%s %s: %s\n", time.Now().Format(time.TimeOnly), t.name, text)
}

// awaitDefragmentation waits under a light load until defragmentation has caught up, or its time is over.
func awaitDefragmentation(ctx context.Context, t *trial) error {
	env := []string{fmt.Sprint("ASHLAR_CHECKPOINT_EVERY=", quickCheckpoints)}
	if rate := t.opt.ageing.defragRate; rate > 0 {
		env = append(env, fmt.Sprint("ASHLAR_COMPACTION_RATE_MAX_BYTES=", rate*mib))
	}
	tg, err := t.tg.restart(ctx, env...)
	if err != nil {
		return err
	}
	t.tg = tg

	g, ctx := errgroup.WithContext(ctx)
	done := make(chan struct{})
	g.Go(func() error { return readLightly(ctx, t, done) })
	g.Go(func() error {
		defer close(done)
		return watchDefragmentation(ctx, t)
	})
	return g.Wait()
}

// watchDefragmentation returns when the bytes moved have stopped rising, or the time is over.
func watchDefragmentation(ctx context.Context, t *trial) error {
	began := time.Now()
	rose := began
	printed := began
	moved := 0.0
	for time.Since(rose) < t.opt.ageing.defragQuiet {
		if time.Since(began) > t.opt.ageing.defragMax {
			t.progress(ctx, "defragmentation has NOT caught up within -defrag-max")
			return nil
		}
		time.Sleep(time.Second)
		f, err := t.tg.fragmentation(ctx)
		if err != nil {
			return errors.Join(err, ctx.Err())
		}
		if f.moved > moved {
			moved = f.moved
			rose = time.Now()
		}
		if time.Since(printed) >= progressEvery {
			printed = time.Now()
			t.progress(ctx, "waiting for defragmentation")
		}
	}
	t.progress(ctx, fmt.Sprint("defragmentation has stopped after ", rose.Sub(began).Round(time.Second)))
	return nil
}

// readLightly reads and checks random blocks until done is closed. It does not write: at its real pace, a small volume
// gets about one write a minute.
func readLightly(ctx context.Context, t *trial, done <-chan struct{}) error {
	s, lb, err := dial(ctx, t.tg.unit, 0, t.opt.size)
	if err != nil {
		return err
	}
	defer s.Close()
	buf := make([]byte, stampEvery)
	for {
		at := rand.Int64N(t.opt.size/stampEvery) * stampEvery
		if err := again(ctx, func() error { return s.Read(ctx, uint64(at)/uint64(lb), lb, buf) }); err != nil {
			return err
		}
		if err := stamped(buf, at); err != nil {
			return err
		}
		select {
		case <-done:
			return nil
		case <-time.After(lightPause):
		}
	}
}
