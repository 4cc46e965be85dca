package machine

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// lineMax is the length at which a line of a daemon is split, in bytes.
	lineMax = 64 << 10
	// queueMax bounds the log lines that wait for stderr, in bytes. The stack traces of a crash must fit.
	queueMax = 16 << 20
	// reasonMax bounds the reason for an exit, in bytes.
	reasonMax = 1000
	// flushMax is how long the supervisor waits for stderr when it exits.
	flushMax = 2 * time.Second
)

// logQueue passes lines to a writer that may hang or fail. It drops lines instead of blocking, because a daemon that waits for
// its log stops serving.
type logQueue struct {
	lines           chan []byte
	queued, dropped atomic.Int64
}

func newLogQueue(to io.Writer) *logQueue {
	q := &logQueue{lines: make(chan []byte, 64<<10)}
	go func() { // lives as long as the process, because a write cannot be interrupted
		for line := range q.lines {
			if n := q.dropped.Swap(0); n > 0 {
				_, _ = to.Write(textLine("warn", "supervisor", fmt.Sprintf("%d log lines were dropped, because the log was too slow", n)))
			}
			_, _ = to.Write(line) // a full disk must not stop anything
			q.queued.Add(-int64(len(line)))
		}
	}()
	return q
}

// Write queues a copy of one line.
func (q *logQueue) Write(line []byte) (int, error) {
	if q.queued.Add(int64(len(line))) <= queueMax {
		select {
		case q.lines <- bytes.Clone(line):
			return len(line), nil
		default:
		}
	}
	q.queued.Add(-int64(len(line)))
	q.dropped.Add(1)
	return len(line), nil
}

// flush waits until the queue is empty, for at most limit.
func (q *logQueue) flush(limit time.Duration) {
	for until := time.Now().Add(limit); q.queued.Load() > 0 && time.Now().Before(until); {
		time.Sleep(time.Millisecond)
	}
}

// textLine returns a log entry for plain text.
func textLine(level, name, text string) []byte {
	msg, _ := json.Marshal(text) // a string
	return fmt.Appendf(nil, `{"daemon":%q,"level":%q,"ts":%q,"msg":%s}`+"\n", name, level, time.Now().Format("2006-01-02T15:04:05.000Z0700"), msg)
}

// output copies the output of one run of a daemon to the log, one JSON object per line, each with the daemon's name.
type output struct {
	name string
	pipe *os.File
	log  *tail
	// mu is held while the pipe is read, and while it must not be. It guards lines.
	mu    sync.Mutex
	lines lines
}

// lines is the state of an output between two reads.
type lines struct {
	// Partial is the start of a line.
	Partial []byte `json:"partial"`
	// Reason is the error or panic that the daemon has printed. Continues means that further lines belong to it.
	Reason    string `json:"reason"`
	Continues bool   `json:"continues"`
	// Failure counts the bytes of text since the first error or panic.
	Failure int `json:"failure"`
}

// forward copies until the end of the output. It returns the error or panic that the daemon printed, if any.
func (o *output) forward() (reason string) {
	buffer := make([]byte, lineMax)
	for {
		o.mu.Lock()
		n, err := o.pipe.Read(buffer)
		ended := err != nil && !errors.Is(err, os.ErrDeadlineExceeded)
		o.split(buffer[:n], ended)
		reason = o.lines.Reason
		o.mu.Unlock()
		if ended {
			return strings.ToValidUTF8(reason[:min(len(reason), reasonMax)], "")
		}
	}
}

// pause leaves further output in the pipe until resume is called.
func (o *output) pause() (resume func()) {
	_ = o.pipe.SetReadDeadline(time.Now()) // a pipe has deadlines
	o.mu.Lock()
	return func() {
		_ = o.pipe.SetReadDeadline(time.Time{})
		o.mu.Unlock()
	}
}

// split logs the lines that data completes.
func (o *output) split(data []byte, last bool) {
	rest := append(o.lines.Partial, data...)
	for len(rest) > 0 {
		line, _, whole := bytes.Cut(rest[:min(len(rest), lineMax)], []byte("\n"))
		if !whole && len(line) < lineMax && !last {
			break
		}
		o.logLine(line)
		rest = rest[len(line):]
		if whole {
			rest = rest[1:]
		}
	}
	o.lines.Partial = bytes.Clone(rest)
}

func (o *output) logLine(line []byte) {
	if bytes.HasPrefix(line, []byte(`{"`)) && bytes.HasSuffix(line, []byte("}")) {
		_, _ = o.log.Write(fmt.Appendf(nil, `{"daemon":%q,%s`+"\n", o.name, line[1:]))
		return
	}
	l := &o.lines
	text := string(line)
	level := "info"
	switch rest, failed := strings.CutPrefix(text, "ashlar: "); {
	case failed:
		l.Reason = strings.TrimPrefix(rest, strings.Split(o.name, "-")[0]+": ")
		l.Continues = true
	case l.Reason == "" && (strings.HasPrefix(text, "panic: ") || strings.HasPrefix(text, "fatal error: ") || strings.HasPrefix(text, "SIG")):
		l.Reason = "it crashed, and the log has the stack trace: " + text
	case l.Continues && len(l.Reason) < reasonMax:
		l.Reason += "; " + text
	}
	if text == "" {
		return
	}
	if l.Reason != "" {
		level = "error"
	}
	entry := textLine(level, o.name, text)
	to := io.Writer(o.log)
	if l.Reason != "" {
		l.Failure += len(entry)
		if l.Failure > tailMax/2 { // the other goroutines must not push the cause out of the tail
			to = o.log.queue
		}
	}
	_, _ = to.Write(entry)
}

// exitReason explains why a daemon has exited. printed is the error or panic in its output.
func exitReason(state *os.ProcessState, printed string) string {
	if state == nil {
		return cmp.Or(printed, "it exited")
	}
	switch s, _ := state.Sys().(syscall.WaitStatus); {
	case printed != "":
		return printed
	case s.Signaled() && s.Signal() == syscall.SIGKILL:
		return "it was killed (SIGKILL), perhaps because the machine ran out of memory: see dmesg"
	case s.Signaled():
		return fmt.Sprintf("it was ended by signal %d (%v)", s.Signal(), s.Signal())
	case s.ExitStatus() == 0:
		return "it was stopped by a signal from another program"
	default:
		return fmt.Sprintf("it exited with status %d", s.ExitStatus())
	}
}
