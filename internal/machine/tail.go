package machine

import (
	"bytes"
	"sync"
)

// tailMax bounds the recent log of a daemon, in bytes.
const tailMax = 256 << 10

// logs keeps the recent log of each daemon for "ashlar cluster report", because the service cannot read the journal.
type logs struct {
	queue *logQueue
	mu    sync.Mutex
	tails map[string]*tail
}

// tail is the log of one daemon, across its restarts.
type tail struct {
	queue *logQueue
	mu    sync.Mutex
	kept  savedTail
}

// savedTail is the content of a tail.
type savedTail struct {
	Recent []byte `json:"recent"`
	// Crash is the log up to the last exit of a daemon that was ready, or else up to its first exit. The restarts that follow
	// would push that out of Recent.
	Crash []byte `json:"crash"`
}

func newLogs(queue *logQueue, saved map[string]savedTail) *logs {
	l := &logs{queue: queue, tails: map[string]*tail{}}
	for name, kept := range saved {
		l.of(name).kept = kept
	}
	return l
}

// of returns the tail of a daemon.
func (l *logs) of(name string) *tail {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tails[name] == nil {
		l.tails[name] = &tail{queue: l.queue}
	}
	return l.tails[name]
}

func (l *logs) save() map[string]savedTail {
	l.mu.Lock()
	defer l.mu.Unlock()
	saved := map[string]savedTail{}
	for name, t := range l.tails {
		saved[name] = t.read()
	}
	return saved
}

// Write logs one line, and keeps it.
func (t *tail) Write(line []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.kept.Recent) > 2*tailMax {
		t.kept.Recent = bytes.Clone(lastLines(t.kept.Recent))
	}
	t.kept.Recent = append(t.kept.Recent, line...)
	return t.queue.Write(line)
}

// read returns the content. Its bytes are never modified.
func (t *tail) read() savedTail {
	t.mu.Lock()
	defer t.mu.Unlock()
	return savedTail{lastLines(t.kept.Recent), t.kept.Crash}
}

// crashed is called after an unplanned exit.
func (t *tail) crashed(wasReady bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if wasReady || len(t.kept.Crash) == 0 {
		t.kept.Crash = bytes.Clone(lastLines(t.kept.Recent))
	}
}

// lastLines returns the whole lines within the last tailMax bytes.
func lastLines(text []byte) []byte {
	if len(text) > tailMax {
		_, text, _ = bytes.Cut(text[len(text)-tailMax-1:], []byte("\n"))
	}
	return text[:len(text):len(text)]
}
