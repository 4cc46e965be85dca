// Command layer runs one layer of the tests, or prints a summary of all layers.
//
//	layer -name NAME -results FILE [-deferred] [-v] -- go test -json ARGS…
//	layer -sum FILE
//
// The first form runs a command that prints the events of "go test -json". It prints one line per package and the output
// of failed tests, and appends the counts to FILE as a line of JSON. It ends by naming what skipped tests lacked, and exits 1
// if anything failed.
//
// With -deferred, it adds the arguments that select the tests which the first layer in FILE has deferred: those that were
// skipped, wholly or in part, by testenv.Slow or testenv.Need.
//
// The second form prints a table and, as its last line, "N passed, N failed, N skipped". It exits 1 if anything failed
// or nothing ran.
//
// Only top-level tests are counted. A package that does not build, panics outside a test or times out counts as one
// failure, and so does a layer that ends without a result.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

// killGrace is the time that a layer has to clean up between SIGTERM and SIGKILL.
const killGrace = 10 * time.Second

// eventMax bounds one line of "go test -json".
const eventMax = 4 << 20

// options are the flags.
type options struct {
	name, results, sum string
	deferred, verbose  bool
}

func main() {
	var o options
	flag.StringVar(&o.name, "name", "", "name of the layer")
	flag.StringVar(&o.results, "results", "", "file to which the counts are appended")
	flag.BoolVar(&o.deferred, "deferred", false, "run the tests that the first layer in the results has deferred")
	flag.BoolVar(&o.verbose, "v", false, "print the output of all tests while they run")
	flag.StringVar(&o.sum, "sum", "", "sum up the counts of FILE instead of running a layer")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "layer:", err)
		stop()
		os.Exit(1)
	}
}

// run is main with its inputs named.
func run(ctx context.Context, o options, argv []string) error {
	switch {
	case o.sum != "":
		return summarize(os.Stdout, o.sum)
	case o.name == "" || o.results == "" || len(argv) == 0:
		return errors.New("usage: layer -name NAME -results FILE [-deferred] [-v] -- COMMAND…, or layer -sum FILE")
	}
	if o.deferred {
		layers, err := readResults(o.results)
		if err != nil {
			return err
		}
		argv = append(argv, layers[0].Deferred.arguments()...)
	}
	c, err := runLayer(ctx, os.Stdout, o, argv)
	if err != nil {
		return err
	}
	if err := c.appendTo(o.results); err != nil {
		return err
	}
	if c.Failed > 0 {
		return errFailed
	}
	return ctx.Err()
}

// runLayer executes argv and counts the results in its events. An interruption ends all processes that the tests have started.
func runLayer(ctx context.Context, w io.Writer, o options, argv []string) (counts, error) {
	name := o.name
	fmt.Fprintf(w, "\n=== %s: %s\n", name, shorten(argv))
	start := time.Now()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = killGrace
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return counts{}, err
	}
	if err := cmd.Start(); err != nil {
		return counts{}, err
	}
	// A process that outlives SIGTERM could hold the pipe open forever: kill the rest of the group.
	kill := context.AfterFunc(ctx, func() {
		time.Sleep(killGrace)
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	})
	defer kill()
	t := newTally(w, o.verbose)
	sc := bufio.NewScanner(out)
	sc.Buffer(make([]byte, 64<<10), eventMax)
	for sc.Scan() {
		t.line(sc.Bytes())
	}
	readErr := sc.Err()
	waitErr := cmd.Wait()
	c := t.finish(name, waitErr, readErr)
	c.Seconds = time.Since(start).Seconds()
	if p := cmd.ProcessState; p != nil {
		c.CPU = (p.UserTime() + p.SystemTime()).Seconds()
	}
	fmt.Fprintf(w, "--- %s: %d passed, %d failed, %d skipped in %.0f s, with %.0f s of CPU time\n",
		name, c.Passed, c.Failed, c.Skipped, c.Seconds, c.CPU)
	if len(c.Missing) > 0 {
		fmt.Fprintf(w, "--- %s: skipped for lack of %s\n", name, c.missingText())
	}
	return c, nil
}

// shorten returns a command, cut after 160 bytes.
func shorten(argv []string) string {
	s := ""
	for i, a := range argv {
		if i > 0 {
			s += " "
		}
		s += a
	}
	if len(s) > 160 {
		s = s[:160] + "…"
	}
	return s
}

// appendTo adds the counts to the results file.
func (c counts) appendTo(name string) error {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	b, err := json.Marshal(c)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	_, err = f.Write(append(b, '\n'))
	return errors.Join(err, f.Close())
}
