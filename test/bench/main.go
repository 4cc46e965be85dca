// Command bench measures ashlar and Debian's tgt in one run, on one machine, with one load generator.
//
//	go run ./test/bench [flags]          make bench ARGS="-seconds 5 -rounds 1"
//
// Targets, one running at a time:
//
//	ashlar        "ashlar dev --separate" with an installed cluster's defaults: three chunkservers, three synced replicas
//	other         the same with the binary of -other, such as an earlier build, and the environment of -other-env
//	clear         the same without certificates
//	unencrypted   the same with certificates, but encrypt-data off
//	two-replicas  the same with two replicas, on two of the chunkservers
//	tgt-sync      tgtd on a local file, write cache off: fdatasync after each write, one copy
//	tgt-wb        tgtd on a local file, tgt's default: a write is done when it is in the page cache
//	ram           the gateway's engine alone, over memory (-ramtarget, see gateway/ramtarget)
//	gotgt         the engine of github.com/gostor/gotgt over the same memory (-gotgt, see test/bench/gotgt)
//	tgt-ram       tgtd on a file in the memory file system (-shm), write cache on
//	gateway       the gateway's engine on the volume of a cluster like that of ashlar
//	gotgt-volume  the engine of gotgt on the same volume (-gotgt-volume, see gateway/gotgt/example)
//	URL           -url iscsi://HOST:PORT/IQN/LUN with -pids: anything else that is running
//
// Workloads are named by access (s sequential, r random), direction, block size and queue depth. So rw4k-q32 is 4 KiB
// random writes with 32 outstanding on one session. Each runs for -ramp and then -seconds. A round runs all workloads
// of all targets, in alternating order, and the tables have the medians of the rounds and their ratios. Every 4 KiB that is written carries its place, and
// every read checks it. Latency is from handing the command to the initiator to its response. CPU is user and system
// time of the target's processes out of /proc/PID/stat, per completed command.
//
// During small reads, the target's data files are kept out of the page cache. Before other reads, and all those of
// -engine, the unit is read twice, to fill the caches. Small writes begin once the raft logs have stopped growing.
// A suffix names another condition. A target skips the conditions that do not apply to it.
//
//	-hot     only the first 4 MiB, which the same reads have brought into the caches
//	-cold    one pass after a restart, with the target's files evicted from the page cache
//	-busy    beside a neighbour: a second volume with 4 sessions of 32 writes of 1 MiB. sw1m-s4q32-neighbour is that alone
//	-1gbit   on a network like 1 Gbit/s Ethernet: the loopback device of a network namespace, limited with tc; needs root
//	-large   with the smallest cache of extent maps, as on a disk whose maps do not fit in memory; see "make bench NAME=large"
//	-9disks  on a new cluster with nine chunkservers, in which fewer writes share a sync or a message
//	-index   on a new cluster whose index is not cached, and takes 0.5 ms longer to read; needs strace, and runs only if named
//
// -engine measures the targets from ram to gotgt-volume with workloads of their own, and adds a table in Markdown.
// "make bench NAME=engine" builds their programs. It needs root, because gotgt runs only in a network namespace. If gotgt
// dies, it has no results for the remaining workloads of that round, and the run continues.
//
// -aged measures clusters whose chunkservers each have a small file system that is 70 % full. It needs root. Reads
// come first, and the data is kept out of the page cache. README.md describes the method. The targets are:
//
//	ashlar               after the volume was filled
//	ashlar-aged          right after it was overwritten ten times
//	ashlar-defragmented  after defragmentation has then caught up
//
// The generator is this process. It is not the fastest; -load PROGRAM uses another one, which is called for each workload as
//
//	PROGRAM --url URL --rw randread|randwrite|read|write --bs N --qd N --sessions N --seconds S --ramp S --size N --check --pids P,...
//
// (with --once to write the whole unit). It prints a JSON object with total {ios, iops, mb_s, lat_us {mean, p50, p99,
// max}}, errors, client_cpu_s, and servers, a list of {pid, cpu_s}.
//
// The result is one JSON object per measurement in -o, and a table on stdout. On a machine with few cores the
// generator competes with the target: its own CPU is in the table for that reason.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// engineTargets are the default targets of -engine.
const engineTargets = "ram,tgt-ram,gotgt,gateway,gotgt-volume"

// options are the flags.
type options struct {
	binary    string
	other     string
	otherEnv  string
	dir       string
	targets   []string
	workloads []workload
	url       string
	pids      []int
	replicas  int
	ramtarget string
	gotgt     string
	shm       string
	load      string
	out       string
	size      int64
	seconds   time.Duration
	ramp      time.Duration
	rounds    int
	keep      bool
	filled    bool

	ageing ageing

	engine      bool
	gotgtVolume string
	// env is not a flag. It is added to the environment of a cluster.
	env []string
	// cluster is not a flag. It has the shared volume while measureAll measures the targets on it.
	cluster *cluster.Cluster
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	opt, err := parse(os.Args[1:])
	switch {
	case err != nil:
	case needsNamespace(opt):
		err = rerunInNamespace(ctx)
	default:
		err = bench(ctx, opt, os.Stdout)
	}
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		stop()
		os.Exit(1)
	}
}

// parse reads the flags.
func parse(args []string) (options, error) {
	var opt options
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.StringVar(&opt.binary, "binary", "bin/ashlar", "the program to measure")
	f.StringVar(&opt.other, "other", "", "another ashlar binary to compare with; adds the target other")
	f.StringVar(&opt.otherEnv, "other-env", "", "environment of the target other: NAME=VALUE, separated by spaces")
	f.StringVar(&opt.dir, "dir", "bin/bench", "folder for data, on the disk to measure; removed at the end")
	targets := f.String("targets", "", "targets to measure (default: ashlar,tgt-sync)")
	f.BoolVar(&opt.engine, "engine", false, "measure iSCSI engines over memory and on a volume: "+engineTargets)
	f.StringVar(&opt.ramtarget, "ramtarget", "bin/ramtarget", "the program of target ram")
	f.StringVar(&opt.gotgt, "gotgt", "bin/gotgt", "the program of target gotgt")
	f.StringVar(&opt.gotgtVolume, "gotgt-volume", "bin/gotgt-volume", "the program of target gotgt-volume")
	f.StringVar(&opt.shm, "shm", "/dev/shm", "a memory file system, for target tgt-ram")
	f.StringVar(&opt.load, "load", "", "another load generator (default: this process)")
	names := f.String("workloads", "", "only these workloads, comma separated (default: all)")
	f.StringVar(&opt.url, "url", "", "measure this logical unit instead; its content is ERASED")
	pids := f.String("pids", "", "with -url: pids of the target's processes, comma separated")
	f.IntVar(&opt.replicas, "replicas", 3, "with -pids: the number of replicas that these processes write")
	f.BoolVar(&opt.filled, "filled", false, "with -url: an earlier run has filled the unit; restart the target in between to measure cold reads")
	f.StringVar(&opt.out, "o", "bin/bench.jsonl", "file to which the results are appended")
	f.Int64Var(&opt.size, "mib", 0, "MiB of the unit to use (default: 1024, with -engine 256, with -aged 70 % of a disk)")
	sec := f.Float64("seconds", 10, "measured seconds per workload")
	ramp := f.Float64("ramp", 2, "seconds before that are not measured")
	f.IntVar(&opt.rounds, "rounds", 3, "rounds")
	f.BoolVar(&opt.keep, "keep", false, "keep the data folder")
	opt.ageing.addFlags(f)
	if err := f.Parse(args); err != nil {
		return opt, err
	}
	all := workloads
	if opt.engine {
		all = engineWorkloads
	}
	opt.setDefaults(targets)
	opt.size <<= 20
	opt.seconds = time.Duration(*sec * float64(time.Second))
	opt.ramp = time.Duration(*ramp * float64(time.Second))
	opt.targets = strings.Split(*targets, ",")
	for s := range strings.SplitSeq(*pids, ",") {
		if n, err := strconv.Atoi(s); err == nil {
			opt.pids = append(opt.pids, n)
		} else if s != "" {
			return opt, fmt.Errorf("-pids: %w", err)
		}
	}
	if opt.replicas < 1 {
		return opt, errors.New("-replicas must be at least 1")
	}
	if opt.url != "" {
		opt.targets = []string{"url"}
	}
	if named := slices.ContainsFunc(opt.targets, isOther); named && opt.other == "" {
		return opt, errors.New("the target other needs a binary: add -other FILE")
	} else if !named && opt.other != "" && !opt.onSmallDisks() {
		opt.targets = slices.Insert(opt.targets, 1, "other")
	}
	var err error
	opt.workloads, err = choose(*names, all)
	if err == nil && opt.ageing.on {
		err = opt.applyAgeing()
	}
	return opt, err
}

// isOther reports whether a target runs the binary of -other.
func isOther(name string) bool {
	base, _ := splitState(name)
	return base == "other"
}

// program returns the ashlar binary of a target.
func (o options) program(name string) string {
	if isOther(name) {
		return o.other
	}
	return o.binary
}

// setDefaults sets the targets and the size that the flags leave open.
func (o *options) setDefaults(targets *string) {
	if *targets == "" {
		*targets = "ashlar,tgt-sync"
		if o.engine {
			*targets = engineTargets
		}
		if o.ageing.on {
			*targets = agedTargets
		}
	}
	if o.size == 0 {
		o.size = 1024
		if o.engine {
			o.size = 256
		}
		if o.onSmallDisks() {
			o.size = o.ageing.diskMiB * fullPercent / 100 &^ (chunkMiB - 1)
		}
	}
}

// result is one measurement: one line of the results file.
type result struct {
	Target      string             `json:"target"`
	Workload    string             `json:"workload"`
	Round       int                `json:"round"`
	At          time.Time          `json:"at"`
	Seconds     float64            `json:"seconds"`
	IOPS        float64            `json:"iops"`
	MBps        float64            `json:"mb_s"`
	MeanMicros  float64            `json:"mean_us"`
	P50Micros   float64            `json:"p50_us"`
	P99Micros   float64            `json:"p99_us"`
	MaxMicros   float64            `json:"max_us"`
	Errors      int64              `json:"errors"`
	CPUMicros   float64            `json:"cpu_us_per_io"`
	RoleMicros  map[string]float64 `json:"cpu_us_per_io_by_role,omitempty"`
	OwnMicros   float64            `json:"generator_cpu_us_per_io"`
	FirstErrors []string           `json:"first_errors,omitempty"`
	// Amplification is the number of bytes that each replica wrote to the disk, per byte that the host wrote.
	Amplification float64 `json:"write_amplification,omitempty"`
	// LogGrowthBytes is the size of the files that were added to the raft logs meanwhile. It is not measured with -load.
	LogGrowthBytes int64 `json:"log_growth_bytes,omitempty"`
	// FromDevice is the number of bytes that the target read from its disks, per byte that the host read. Metadata and
	// readahead count too. It is nil for writes, and if it is unknown.
	FromDevice *float64 `json:"read_from_device,omitempty"`
	// EvictionMicros is the part of OwnMicros that keeps files out of the page cache.
	EvictionMicros float64 `json:"eviction_cpu_us_per_io,omitempty"`
	// NeighbourMBps is the neighbour's throughput meanwhile.
	NeighbourMBps float64 `json:"neighbour_mb_s,omitempty"`
	// Retries counts the requests that the gateway sent again after a timeout. It is nil if the target does not tell.
	Retries *float64 `json:"retries,omitempty"`
}

// setTraffic relates the target's disk traffic to n commands of a workload.
func (r *result) setTraffic(wl workload, n float64, moved traffic) {
	bytes := n * float64(wl.block)
	if wl.write {
		r.Amplification = moved.written / bytes
	} else if moved.known {
		r.FromDevice = new(moved.read / bytes)
	}
}

// setEviction records the share of one CPU that keepEvicted took.
func (r *result) setEviction(cpus float64) { r.EvictionMicros = cpus * 1e6 / max(r.IOPS, 1) }

// bench runs all rounds.
func bench(ctx context.Context, opt options, w io.Writer) (err error) {
	if err := os.MkdirAll(opt.dir, 0o750); err != nil {
		return err
	}
	if !opt.keep {
		defer func() { err = errors.Join(err, os.RemoveAll(opt.dir)) }()
	}
	if err := os.MkdirAll(filepath.Dir(opt.out), 0o750); err != nil {
		return err
	}
	f, err := os.OpenFile(opt.out, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if opt.onSmallDisks() {
		if err := prepareDisks(ctx, opt); err != nil {
			return err
		}
	}
	all, err := measureAll(ctx, opt, f)
	if err != nil {
		return err
	}
	if opt.rounds == 0 {
		return nil
	}
	if err := table(w, opt, all); err != nil {
		return err
	}
	if opt.engine {
		markdownTable(w, opt, all)
	}
	for _, r := range all {
		if r.Errors > 0 {
			return fmt.Errorf("%s %s: %d errors: %q", r.Target, r.Workload, r.Errors, r.FirstErrors)
		}
	}
	return nil
}

// measureRounds measures the targets in each round, in alternating order, and appends each result to results.
func measureRounds(ctx context.Context, opt options, results io.Writer) ([]result, error) {
	var all []result
	for round := 1; round <= opt.rounds; round++ {
		order := slices.Clone(opt.targets)
		if round%2 == 0 {
			slices.Reverse(order)
		}
		for _, name := range order {
			got, err := measureTarget(ctx, opt, name, round, func(r result) error {
				b, err := json.Marshal(r)
				if err != nil {
					return err
				}
				fmt.Fprintf(os.Stderr, "round %d %-12s %-20s %9.0f IOPS %8.1f MB/s p50 %7.0f us p99 %8.0f us cpu %5.0f us/io errors %d\n",
					r.Round, r.Target, r.Workload, r.IOPS, r.MBps, r.P50Micros, r.P99Micros, r.CPUMicros, r.Errors)
				_, err = results.Write(append(b, '\n'))
				return err
			})
			all = append(all, got...)
			if err != nil && isGotgt(name) && ctx.Err() == nil { // it panics now and then
				fmt.Fprintf(os.Stderr, "round %d: %s: %v\n", round, name, err)
				continue
			}
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return all, nil
}

// withTarget starts a target in a new folder, gives its unit data, calls f, and stops the target. The folder stays.
func withTarget(ctx context.Context, opt options, name string, f func(*trial) error) (err error) {
	dir := filepath.Join(opt.dir, name)
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if opt.onSmallDisks() {
		var saved string
		if saved, err = savedDisks(opt, name); err != nil {
			return err
		}
		var unmount func() error
		if unmount, err = mountCopy(ctx, saved, dir, opt.ageing.diskMiB*mib); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, unmount()) }()
	}
	tg, err := startTarget(ctx, opt, name)
	if err != nil {
		return err
	}
	run := &trial{opt: opt, name: name, tg: tg}
	defer func() { err = errors.Join(err, run.stop()) }()
	if err := run.prepareUnit(ctx); err != nil {
		return err
	}
	return f(run)
}

// measureTarget starts a target anew, runs all workloads and stops it. So each round begins with the same
// layout of the data.
func measureTarget(ctx context.Context, opt options, name string, round int, each func(result) error) (all []result, err error) {
	err = withTarget(ctx, opt, name, func(run *trial) error {
		all, err = measureWorkloads(ctx, run, round, each)
		return err
	})
	if !opt.keep {
		err = errors.Join(err, os.RemoveAll(filepath.Join(opt.dir, name)))
	}
	return all, err
}

// measureWorkloads runs all workloads on a target.
func measureWorkloads(ctx context.Context, run *trial, round int, each func(result) error) (all []result, err error) {
	for _, wl := range run.opt.workloads {
		r, err := run.measure(ctx, wl)
		if errors.Is(err, errSkipped) {
			fmt.Fprintf(os.Stderr, "round %d %-12s %-20s %v\n", round, run.name, wl.name, err)
			continue
		}
		if err != nil {
			return all, fmt.Errorf("%s: %w", wl.name, err)
		}
		r.Target = run.name
		r.Workload = wl.name
		r.Round = round
		r.At = time.Now().UTC()
		all = append(all, r)
		if err := each(r); err != nil {
			return all, err
		}
	}
	return all, nil
}
