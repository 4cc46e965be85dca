// Command features times administrative operations through the command line, the HTTP API and the console.
//
//	go run ./test/bench/features [flags]          make bench NAME=features ARGS="-volumes 10000 -only backup"
//
// For each number of volumes it starts "ashlar dev --separate --closed", and populates it as site.go describes. It then runs the
// operations of operations.go, and checks their results. The table has a column for each size. A cell has three
// medians in ms: the wall time, the CPU time of the client, and that of the daemons, including their background work.
// The client is the command, or the process that serves the console and the HTTP API.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/test/bench/internal/harness"
)

func main() { harness.Main("features", run) }

func run(ctx context.Context, args []string) error {
	options := cluster.Options{Volume: "demo=64MiB", Args: []string{"--closed"}}
	f := harness.Flags("features", &options.Binary)
	volumes := f.String("volumes", "30,1000", "numbers of volumes")
	rounds := f.Int("rounds", 3, "runs of each operation through each interface")
	only := regexp.MustCompile("")
	f.TextVar(only, "only", only, "regular expression that selects operations by name")
	if err := f.Parse(args); err != nil {
		return err
	}
	sizes, err := harness.Numbers(*volumes)
	if err != nil {
		return err
	}
	t := &table{cells: map[string][]cost{}}
	defer t.print(sizes)
	for _, n := range sizes {
		fmt.Fprintf(os.Stderr, "measuring with %d volumes\n", n)
		err := harness.WithCluster(ctx, "features", options, func(c *cluster.Cluster, _ metav1.AdminClient) error {
			s := &site{c: c, volumes: n}
			defer s.disconnect()
			return s.measureAll(ctx, t, only, max(*rounds, 1))
		})
		if err != nil {
			return fmt.Errorf("%d volumes: %w", n, err)
		}
	}
	return nil
}

// measureAll populates the site, and adds its column to the table.
func (s *site) measureAll(ctx context.Context, t *table, only *regexp.Regexp, rounds int) error {
	if err := s.populate(ctx, t); err != nil {
		return err
	}
	var failures []error
	for _, o := range operations {
		if !only.MatchString(o.name) {
			continue
		}
		for _, via := range []struct {
			name, request string
			send          sender
		}{{"command", o.command, s.command}, {"API", o.call, s.call}, {"console", o.page, s.page}, {"metrics", o.scrape, s.scrape}} {
			if via.request == "" {
				continue
			}
			costs := make([]cost, rounds)
			for i := range costs {
				var err error
				if costs[i], err = s.perform(ctx, o, via.request, via.send); err != nil {
					failures = append(failures, fmt.Errorf("%s (%s): %w", o.name, via.name, err))
					costs = []cost{{}}
					break
				}
			}
			t.add(o.name, via.name, costs...)
		}
	}
	return errors.Join(failures...)
}

// perform runs an operation once, and checks its result.
func (s *site) perform(ctx context.Context, o operation, request string, send sender) (cost, error) {
	s.runs++
	if _, err := s.command(ctx, o.before); err != nil {
		return cost{}, err
	}
	request, err := s.withID(ctx, request, o.picked)
	if err != nil {
		return cost{}, err
	}
	var out string
	c, err := s.measure(func() (err error) { out, err = send(ctx, request); return err })
	switch {
	case o.refused && err == nil:
		return c, errors.New("it was not refused")
	case o.refused:
		out = err.Error()
	case err != nil:
		return c, err
	}
	if o.check != "" {
		if out, err = s.command(ctx, o.check); err != nil {
			return c, err
		}
	}
	if want := s.expand(o.want); !regexp.MustCompile(want).MatchString(out) {
		return c, fmt.Errorf("the result does not match %q:\n%.600s", want, out)
	}
	return c, nil
}

// cost is the wall time of some work, and its CPU times. It is zero for an operation that has failed.
type cost struct{ wall, client, daemons time.Duration }

func (c cost) String() string {
	if c == (cost{}) {
		return "failed"
	}
	return fmt.Sprintf("%.0f / %.0f / %.0f", c.wall.Seconds()*1e3, c.client.Seconds()*1e3, c.daemons.Seconds()*1e3)
}

func (s *site) measure(work func() error) (cost, error) {
	daemons := s.c.PIDs("")
	before, errBefore := s.used(daemons)
	began := time.Now()
	err := work()
	wall := time.Since(began)
	after, errAfter := s.used(daemons)
	return cost{wall, after.client - before.client, after.daemons - before.daemons}, errors.Join(err, errBefore, errAfter)
}

// used returns the CPU times so far.
func (s *site) used(daemons []int) (cost, error) {
	var commands syscall.Rusage
	errCommands := syscall.Getrusage(syscall.RUSAGE_CHILDREN, &commands)
	console, errConsole := cluster.CPU([]int{s.c.ConsolePID()})
	all, err := cluster.CPU(daemons)
	return cost{client: console + time.Duration(commands.Utime.Nano()+commands.Stime.Nano()), daemons: all}, errors.Join(errCommands, errConsole, err)
}

// table has a row for each operation and interface, and in it a cell for each size.
type table struct {
	rows  []string
	cells map[string][]cost
}

// add appends the medians of the rounds to a row.
func (t *table) add(operation, via string, rounds ...cost) {
	median := func(of func(cost) time.Duration) time.Duration {
		var all []time.Duration
		for _, c := range rounds {
			all = append(all, of(c))
		}
		slices.Sort(all)
		return all[len(all)/2]
	}
	row := operation + " | " + via
	if t.cells[row] == nil {
		t.rows = append(t.rows, row)
	}
	c := cost{
		wall:    median(func(c cost) time.Duration { return c.wall }),
		client:  median(func(c cost) time.Duration { return c.client }),
		daemons: median(func(c cost) time.Duration { return c.daemons }),
	}
	t.cells[row] = append(t.cells[row], c)
	fmt.Fprintf(os.Stderr, "  %s (%s): %v\n", operation, via, c)
}

func (t *table) print(sizes []int) {
	fmt.Print("\nms of wall time / client's CPU / daemons' CPU\n\n| operation | through |")
	for _, n := range sizes {
		fmt.Printf(" %d volumes |", n)
	}
	fmt.Printf("\n|---|---|%s\n", strings.Repeat("--:|", len(sizes)))
	for _, row := range t.rows {
		fmt.Printf("| %s |", row)
		for _, c := range t.cells[row] {
			fmt.Printf(" %v |", c)
		}
		fmt.Println()
	}
}
