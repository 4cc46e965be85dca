package machine

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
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

// flush waits until the queue is empty, for at most flushMax.
func (q *logQueue) flush() {
	for until := time.Now().Add(flushMax); q.queued.Load() > 0 && time.Now().Before(until); {
		time.Sleep(time.Millisecond)
	}
}

// textLine returns a log entry for plain text.
func textLine(level, name, text string) []byte {
	msg, _ := json.Marshal(text) // a string
	return fmt.Appendf(nil, `{"daemon":%q,"level":%q,"ts":%q,"msg":%s}`+"\n", name, level, time.Now().Format("2006-01-02T15:04:05.000Z0700"), msg)
}

// forward copies the output of a daemon to the log, one JSON object per line, each with the daemon's name. It returns the error
// or panic that the daemon printed, if any.
func forward(name string, from io.Reader, log io.Writer) (reason string) {
	in := bufio.NewReaderSize(from, lineMax)
	level, continues := "info", false
	for {
		line, _, err := in.ReadLine()
		if err != nil {
			return strings.ToValidUTF8(reason[:min(len(reason), reasonMax)], "")
		}
		if bytes.HasPrefix(line, []byte(`{"`)) && bytes.HasSuffix(line, []byte("}")) {
			_, _ = log.Write(fmt.Appendf(nil, `{"daemon":%q,%s`+"\n", name, line[1:]))
			continue
		}
		text := string(line)
		switch rest, failed := strings.CutPrefix(text, "ashlar: "); {
		case failed:
			reason, level, continues = strings.TrimPrefix(rest, strings.Split(name, "-")[0]+": "), "error", true
		case level == "info" && (strings.HasPrefix(text, "panic: ") || strings.HasPrefix(text, "fatal error: ") || strings.HasPrefix(text, "SIG")):
			reason, level = "it crashed, and the log has the stack trace: "+text, "error"
		case continues && len(reason) < reasonMax:
			reason += "; " + text
		}
		if text != "" {
			_, _ = log.Write(textLine(level, name, text))
		}
	}
}

// exitReason explains why a daemon has exited. printed is the result of forward.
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
