// Command layer runs one layer of the tests within a time budget, or prints a summary of all layers.
//
//	layer -name unit -budget 8m -results FILE -- go test -json ARGS…
//	layer -sum FILE
//
// The first form runs a command that prints the events of "go test -json", in a process group that is killed when the
// budget expires. It prints one line per package and the output of failed tests, and appends the counts to FILE as a
// line of JSON. It ends by naming what skipped tests lacked (see internal/testsupport/testenv), and exits 1 if anything failed.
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

func main() {
	name := flag.String("name", "", "name of the layer")
	budget := flag.Duration("budget", 8*time.Minute, "time after which the layer is killed and counts as failed")
	results := flag.String("results", "", "file to which the counts are appended")
	sum := flag.String("sum", "", "sum up the counts of FILE instead of running a layer")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *name, *budget, *results, *sum, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "layer:", err)
		stop()
		os.Exit(1)
	}
}

// run is main with its inputs named.
func run(ctx context.Context, name string, budget time.Duration, results, sum string, argv []string) error {
	switch {
	case sum != "":
		return summarize(os.Stdout, sum)
	case name == "" || results == "" || len(argv) == 0:
		return errors.New("usage: layer -name NAME -budget D -results FILE -- COMMAND…, or layer -sum FILE")
	}
	c, err := runLayer(ctx, os.Stdout, name, budget, argv)
	if err != nil {
		return err
	}
	if err := c.appendTo(results); err != nil {
		return err
	}
	if c.Failed > 0 {
		return errFailed
	}
	return ctx.Err()
}

// runLayer executes argv and counts the results in its events.
func runLayer(ctx context.Context, w io.Writer, name string, budget time.Duration, argv []string) (counts, error) {
	fmt.Fprintf(w, "\n=== %s (budget %v): %s\n", name, budget, shorten(argv))
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, budget)
	defer cancel()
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
	t := newTally(w)
	sc := bufio.NewScanner(out)
	sc.Buffer(make([]byte, 64<<10), eventMax)
	for sc.Scan() {
		t.line(sc.Bytes())
	}
	readErr := sc.Err()
	waitErr := cmd.Wait()
	timedOut := errors.Is(ctx.Err(), context.DeadlineExceeded)
	c := t.finish(name, waitErr, readErr, timedOut, budget)
	c.Seconds = time.Since(start).Seconds()
	if p := cmd.ProcessState; p != nil {
		c.CPU = (p.UserTime() + p.SystemTime()).Seconds()
	}
	fmt.Fprintf(w, "--- %s: %d passed, %d failed, %d skipped in %.0f s of %v\n",
		name, c.Passed, c.Failed, c.Skipped, c.Seconds, budget)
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
