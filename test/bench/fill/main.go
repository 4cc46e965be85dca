// Command fill measures volumes that are filled from a LUN of tgt, on this machine. It needs root, tgt and qemu-img.
//
//	go run ./test/bench/fill [flags]          make bench NAME=fill
//
//	first read   from the start of "volume create --from" until a host has read the last block: of a full LUN and of a sparse 1 TiB
//	copy         until the fill has ended, alternating with qemu-img convert from the same LUN to an empty volume
//	first touch  4 KiB reads of unfilled blocks, beside the copy and with the copy throttled, and the same reads again
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/test/bench/internal/harness"
)

const (
	mib    = 1 << 20
	sector = 512
	// touches is the number of first touches in a round, which last for several of the copy's periods. They go downwards in steps
	// of stride, so nothing is read ahead.
	touches, stride = 600, 256 << 10
)

func main() { harness.Main("fill", run) }

type bench struct {
	cl      *cluster.Cluster
	admin   metav1.AdminClient
	volumes int
	results map[string][]time.Duration
	rows    []string
}

// source is a LUN whose last bytes are random.
type source struct {
	*cluster.TGT
	size int64
}

func run(ctx context.Context, args []string) (err error) {
	var binary string
	f := harness.Flags("fill", &binary)
	size := f.Int64("mib", 1024, "data of the source, in MiB")
	rounds := f.Int("rounds", 3, "rounds, of which the table shows the medians")
	if err := f.Parse(args); err != nil {
		return err
	}
	if *size < 4*touches*stride/mib || *size > mib || *rounds < 1 {
		return fmt.Errorf("-mib must be between %d and 1 TiB, and -rounds at least 1", 4*touches*stride/mib)
	}
	dir, err := os.MkdirTemp("", "ashlar-bench-fill-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	full, err := startSource(ctx, filepath.Join(dir, "full"), *size*mib, *size*mib)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, full.Stop()) }()
	sparse, err := startSource(ctx, filepath.Join(dir, "sparse"), 1<<40, 64*mib)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, sparse.Stop()) }()

	b := &bench{results: map[string][]time.Duration{}}
	measure := func(env []string, steps ...func() error) error {
		return harness.WithCluster(ctx, "fill", cluster.Options{Binary: binary, Env: env}, func(cl *cluster.Cluster, admin metav1.AdminClient) error {
			b.cl, b.admin = cl, admin
			for _, step := range slices.Repeat(steps, *rounds) {
				if err := step(); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := measure(nil,
		func() error { return b.convert(ctx, full, "") },
		func() error { return b.copy(ctx, full) },
		func() error { return b.convert(ctx, full, "-W -m 16") },
		func() error { return b.firstRead(ctx, full, "first read, full LUN") },
		func() error { return b.firstRead(ctx, sparse, "first read, sparse 1 TiB") },
		func() error { return b.touch(ctx, full, "beside the copy") },
	); err != nil {
		return err
	}
	if err := measure([]string{"ASHLAR_BANDWIDTH_BYTES=1048576"}, func() error { return b.touch(ctx, full, "copy throttled") }); err != nil {
		return err
	}
	fmt.Printf("| %d MiB | median | least | most |\n|---|--:|--:|--:|\n", *size)
	for _, row := range b.rows {
		times := slices.Sorted(slices.Values(b.results[row]))
		fmt.Printf("| %s | %s | %s | %s |\n", row, text(times[len(times)/2]), text(times[0]), text(times[len(times)-1]))
	}
	return nil
}

func text(d time.Duration) string {
	if d >= 100*time.Millisecond {
		return fmt.Sprintf("%.2f s", d.Seconds())
	}
	return fmt.Sprintf("%.2f ms", d.Seconds()*1000)
}

func startSource(ctx context.Context, dir string, size, data int64) (source, error) {
	tgt, err := cluster.StartTGT(ctx, cluster.TGTOptions{Dir: dir, Size: size})
	if err != nil {
		return source{}, err
	}
	f, err := os.OpenFile(tgt.Image, os.O_WRONLY, 0)
	if err == nil {
		_, err = io.CopyN(io.NewOffsetWriter(f, size-data), rand.Reader, data)
		err = errors.Join(err, f.Sync(), f.Close())
	}
	if err != nil {
		return source{}, errors.Join(err, tgt.Stop())
	}
	return source{tgt, size}, nil
}

func (b *bench) record(row string, d time.Duration) {
	if b.results[row] == nil {
		b.rows = append(b.rows, row)
	}
	b.results[row] = append(b.results[row], d)
	if !strings.Contains(row, "touch") {
		fmt.Fprintf(os.Stderr, "%s: %s\n", row, text(d))
	}
}

// do runs commands of ashlar.
func (b *bench) do(ctx context.Context, lines ...string) error {
	for _, line := range lines {
		if _, err := b.cl.AdminUntil(ctx, strings.Fields(line)...); err != nil {
			return err
		}
	}
	return nil
}

// withVolume creates and maps a volume, and calls f with the time at which the creation began. Then it removes the volume, and
// releases the source.
func (b *bench) withVolume(ctx context.Context, s source, flags string, f func(name, target string, began time.Time) error) error {
	b.volumes++
	name := fmt.Sprint("v", b.volumes)
	target := "iqn.2026-11.dev.ashlar.test:" + name
	if err := b.do(ctx, "target create "+target, "target allow "+target+" --initiator *"); err != nil {
		return err
	}
	began := time.Now()
	if err := b.do(ctx, "volume create "+name+" "+flags, "target map "+target+" "+name+" --lun 0"); err != nil {
		return err
	}
	if err := f(name, target, began); err != nil {
		return err
	}
	return b.do(ctx, "target unmap --yes "+target+" "+name, "volume delete --now --yes "+name, "volume scan --release "+s.URL())
}

func (b *bench) copy(ctx context.Context, s source) error {
	return b.withVolume(ctx, s, "--from "+s.URL(), func(name, _ string, began time.Time) error {
		err := b.do(ctx, "volume fill --wait "+name)
		b.record("fill", time.Since(began))
		return err
	})
}

func (b *bench) convert(ctx context.Context, s source, flags string) error {
	return b.withVolume(ctx, s, fmt.Sprint("--size ", s.size), func(_, target string, began time.Time) error {
		args := strings.Fields("convert -n --target-is-zero -f raw -O raw " + flags + " " + s.URL() + " iscsi://" + b.cl.Portals[0] + "/" + target + "/0")
		if out, err := exec.CommandContext(ctx, "qemu-img", args...).CombinedOutput(); err != nil {
			return fmt.Errorf("qemu-img: %w\n%s", err, out)
		}
		b.record(strings.TrimSpace("qemu-img convert "+flags), time.Since(began))
		return nil
	})
}

// withHost starts a fill, and calls f with a function that reads and checks 4 KiB, and returns the latency.
func (b *bench) withHost(ctx context.Context, s source, f func(name string, began time.Time, read func(int64) (time.Duration, error)) error) error {
	image, err := os.Open(s.Image)
	if err != nil {
		return err
	}
	defer func() { _ = image.Close() }()
	return b.withVolume(ctx, s, "--from "+s.URL(), func(name, target string, began time.Time) error {
		host, err := initiator.Dial(ctx, initiator.Config{Portal: b.cl.Portals[0], Target: target, Name: "iqn.2026-11.dev.ashlar.test:bench"})
		if err != nil {
			return err
		}
		defer host.Logout(ctx)
		if err := host.Ready(ctx); err != nil {
			return err
		}
		return f(name, began, func(offset int64) (time.Duration, error) {
			got, want := make([]byte, 4096), make([]byte, 4096)
			start := time.Now()
			err := host.Read(ctx, uint64(offset/sector), sector, got)
			took := time.Since(start)
			if err == nil {
				_, err = image.ReadAt(want, offset)
			}
			if err == nil && !bytes.Equal(got, want) {
				err = fmt.Errorf("wrong data at offset %d", offset)
			}
			return took, err
		})
	})
}

func (b *bench) firstRead(ctx context.Context, s source, row string) error {
	return b.withHost(ctx, s, func(_ string, began time.Time, read func(int64) (time.Duration, error)) error {
		_, err := read(s.size - 4096)
		b.record(row, time.Since(began))
		return err
	})
}

func (b *bench) touch(ctx context.Context, s source, condition string) error {
	return b.withHost(ctx, s, func(name string, _ time.Time, read func(int64) (time.Duration, error)) error {
		for _, row := range []string{"first touch, ", "second touch, "} {
			for n := range int64(touches) {
				took, err := read(s.size - (n+1)*stride)
				if err != nil {
					return err
				}
				b.record(row+condition, took)
			}
		}
		v, err := b.admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: name})
		if err == nil && (v.GetFill() == nil || int64(v.GetFill().GetDone()) > s.size-touches*stride) {
			err = errors.New("the copy may have overtaken the first touches: use a larger -mib")
		}
		return err
	})
}
