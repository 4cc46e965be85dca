package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// progressEvery is the interval between progress lines.
const progressEvery = 2 * time.Second

const (
	// silenceMax is how long a command stays silent before it looks up what it is waiting for. The lookup takes up to
	// 0.4 s, so the total stays below 2 s.
	silenceMax = time.Second
	// statusPoll is the interval at which that lookup is repeated.
	statusPoll = 200 * time.Millisecond
	// waitAgeMin is how long a wait must have lasted to be reported. A shorter one may be just one step of a longer
	// operation.
	waitAgeMin = 200 * time.Millisecond
)

// statusWriter is a command's stderr. After a period without output, it reports what the command is waiting for. It is
// safe for concurrent use.
//
// Code registers its waits with awaited.On; storage/metaclient does so for each call.
//
// Invariant: a command that has been silent for 2 s has reported what it is waiting for. It does so once, and again
// when that changes. These lines never go to stdout, and are omitted when a program reads JSON from stdout and stderr
// combined.
type statusWriter struct {
	out  io.Writer
	call *awaited.Call
	stop context.CancelFunc
	done chan struct{}
	// quiet is set if a program reads JSON from stdout and stderr combined.
	quiet bool

	mu          sync.Mutex
	lastWrite   time.Time // time of the last output
	lastWaiting string    // the last wait reported
}

// startStatus returns the context in which a command runs, and the writer for its stderr. The caller must call Stop.
func startStatus(ctx context.Context, stdout, stderr io.Writer, json bool) (context.Context, *statusWriter) {
	ctx, call := awaited.Watch(ctx)
	look, stop := context.WithCancel(ctx)
	t := &statusWriter{out: stderr, call: call, stop: stop, done: make(chan struct{}), lastWrite: time.Now()}
	t.quiet = json && sameOutput(stdout, stderr)
	if t.quiet {
		stop()
	}
	go func() {
		defer close(t.done)
		t.run(look)
	}()
	return ctx, t
}

// Stop stops the reporting of waits. None is reported after it returns.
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

// Note writes a line of advice for a human reader. It is omitted when a program reads JSON from stdout and stderr
// combined.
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

// silent reports whether nothing has been written for silenceMax.
func (t *statusWriter) silent() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.lastWrite) >= silenceMax
}

// printWaiting reports a wait, unless it is the same as the last one, or the command has written something since the lookup.
func (t *statusWriter) printWaiting(text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if text == t.lastWaiting || time.Since(t.lastWrite) < silenceMax {
		return
	}
	t.lastWaiting = text
	t.lastWrite = time.Now()
	_, _ = fmt.Fprintf(t.out, "waiting for %s\n", format.Escape(text))
}

// sameOutput reports whether a program reads stdout and stderr combined, as with "2>&1 | jq".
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
	if err != nil || a.Mode()&os.ModeCharDevice != 0 { // a terminal is read by a person
		return false
	}
	b, err := errs.Stat()
	return err == nil && os.SameFile(a, b)
}
