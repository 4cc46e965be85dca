// Command ramtarget runs the gateway's iSCSI engine (portal, session, scsi) on memory instead of the replicated store,
// to benchmark the engine alone. "make bench NAME=engine" starts it. It is not part of the product.
//
//	go run ./gateway/ramtarget -listen 127.0.0.1:3260 -mib 256
//
// Once listening, it prints "ready iscsi://HOST:PORT/IQN/0" on stdout. It exits on SIGTERM or SIGINT.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime/pprof"
	"syscall"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/portal"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/vpd"
	"github.com/ashlar-storage/ashlar/storage/ram"
	"go.uber.org/zap"
)

const (
	volume = 1
	name   = "iqn.2026-11.dev.ashlar:ram"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "ramtarget:", err)
		os.Exit(1)
	}
}

// run serves until ctx is done.
func run(ctx context.Context, args []string) (err error) {
	f := flag.NewFlagSet("ramtarget", flag.ContinueOnError)
	listen := f.String("listen", "127.0.0.1:3260", "HOST:PORT of the portal")
	mib := f.Int64("mib", 256, "size of the logical unit in MiB")
	latency := f.Duration("latency", 0, "latency of each backend operation")
	prompt := f.Bool("prompt", true, "use the non-blocking fast path of the backend")
	profile := f.String("cpuprofile", "", "file for a CPU profile of the whole run")
	if err := f.Parse(args); err != nil {
		return err
	}
	if *profile != "" {
		w, err := os.Create(*profile)
		if err != nil {
			return err
		}
		if err := pprof.StartCPUProfile(w); err != nil {
			return err
		}
		defer func() { pprof.StopCPUProfile(); _ = w.Close() }()
	}
	store := ram.New(*mib << 20)
	var m backend.Backend = ramBackend{store}
	if *latency > 0 || !*prompt {
		m = &slow{Backend: m, latency: *latency}
	}
	registry := target.New(backends{m}, target.Limits{Sessions: 1024, SessionsPerInitiator: 64})
	cfg := portal.Default()
	cfg.Addresses = []string{*listen}
	p, err := portal.New(cfg, registry, zap.NewNop())
	if err != nil {
		return err
	}
	addr := p.Addrs()[0].String()
	if err := registry.Apply(exports(addr, store.Size())); err != nil {
		return err
	}
	fmt.Fprintf(os.Stdout, "ready iscsi://%s/%s/0\n", addr, name)
	return p.Run(ctx)
}

// exports returns one target with one logical unit that any initiator may use.
func exports(addr string, size int64) target.Config {
	return target.Config{
		Portals: []target.Portal{{Address: addr, Group: 1}},
		Volumes: map[uint64]lu.Config{volume: {
			Identity: vpd.Identity{
				NAA: [16]byte{0x60, 15: 1}, Serial: "ram", Vendor: vpd.DefaultVendor, Product: "ram", Revision: "1",
			},
			Capacity: size, BlockLength: 512, Limits: lu.DefaultLimits(),
		}},
		Targets: []target.Target{{
			Name: name, LUNs: []target.LUN{{Number: 0, Volume: volume}},
			Access: []target.Access{{Initiator: target.AnyInitiator}},
		}},
	}
}

// backends gives all initiators the same backend. There is nothing to fence, because no operation outlives its command.
type backends struct{ m backend.Backend }

func (m backends) Open(uint64, string) backend.Backend { return m.m }
func (backends) Release(backend.Backend)               {}
func (backends) Abort(_ uint64, _ string, f func())    { f() }
