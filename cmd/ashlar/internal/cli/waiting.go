package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// progressEvery is the time between two lines of progress.
const progressEvery = 2 * time.Second

const (
	// silenceMax is the silence after which a command names a thing. Finding its name takes up to 0.4 s, so the silence
	// stays below 2 s.
	silenceMax = time.Second
	// statusPoll is the time between two looks for another thing.
	statusPoll = 200 * time.Millisecond
	// waitAgeMin is the age from which a thing is named. A younger one may be a step of something that takes longer.
	waitAgeMin = 200 * time.Millisecond
)

// statusWriter writes the lines of a command to stderr, and names the awaited thing after a long silence. It is safe for
// use by several goroutines.
//
// Code reports what it waits for with awaited.On; storage/metaclient does so for each call.
//
// Invariant: a command that has been silent for 2 s has said what it is waiting for. It says so once, and again when
// that changes. These lines never go to stdout, and are omitted when a program reads JSON from stdout and stderr
// combined.
type statusWriter struct {
	out  io.Writer
	call *awaited.Call
	stop context.CancelFunc
	done chan struct{}
	// quiet: a program reads JSON from stdout and stderr as one.
	quiet bool

	mu          sync.Mutex
	lastWrite   time.Time // the last line
	lastWaiting string    // the last such name
}

// startStatus returns the context for the work of a command, and the writer for its stderr. The caller has to call Stop.
func startStatus(ctx context.Context, stdout, stderr io.Writer, json bool) (context.Context, *statusWriter) {
	ctx, call := awaited.Watch(ctx)
	look, stop := context.WithCancel(ctx)
	t := &statusWriter{out: stderr, call: call, stop: stop, done: make(chan struct{}), lastWrite: time.Now()}
	if t.quiet = json && sameOutput(stdout, stderr); t.quiet {
		stop()
	}
	go func() {
		defer close(t.done)
		t.run(look)
	}()
	return ctx, t
}

// Stop stops the statusWriter. It writes no name after that.
func (t *statusWriter) Stop() {
	t.stop()
	<-t.done
}

// Write writes to stderr, with control characters escaped.
func (t *statusWriter) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastWrite = time.Now()
	if _, err := io.WriteString(t.out, format.EscapeLines(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Note writes a line of advice for a person. The line is left out when a program reads stdout and stderr as one.
func (t *statusWriter) Note(format string, args ...any) {
	if !t.quiet {
		_, _ = fmt.Fprintf(t, format+"\n", args...)
	}
}

func (t *statusWriter) run(ctx context.Context) {
	look := time.NewTicker(statusPoll)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-look.C:
		}
		if !t.silent() {
			continue
		}
		if text := t.call.Now(ctx, waitAgeMin); text != "" && ctx.Err() == nil {
			t.printWaiting(text)
		}
	}
}

// silent tells whether the silence is long enough to name a thing.
func (t *statusWriter) silent() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.lastWrite) >= silenceMax
}

// printWaiting writes a line, unless it equals the last one.
func (t *statusWriter) printWaiting(text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if text == t.lastWaiting {
		return
	}
	t.lastWaiting, t.lastWrite = text, time.Now()
	_, _ = fmt.Fprintf(t.out, "waiting for %s\n", format.Escape(text))
}

// sameOutput tells whether a program reads stdout and stderr as one, as with "2>&1 | jq".
func sameOutput(stdout, stderr io.Writer) bool {
	out, ok := stdout.(*os.File)
	if !ok {
		return false
	}
	errs, ok := stderr.(*os.File)
	if !ok {
		return false
	}
	a, err := out.Stat()
	if err != nil || a.Mode()&os.ModeCharDevice != 0 { // a terminal has no program behind it
		return false
	}
	b, err := errs.Stat()
	return err == nil && os.SameFile(a, b)
}
