package testcluster

import (
	"flag"
	"strings"
	"sync"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

var logLines = flag.Int("cluster.log", 60, "how many lines of the daemons' log a failed test prints")

// logBuffer holds the lines that the daemons of a cluster have logged.
type logBuffer struct {
	mu    sync.Mutex
	lines []logLine
}

type logLine struct{ daemon, text string }

// logWriter receives one line with each call.
type logWriter struct {
	buffer *logBuffer
	daemon string
}

func (w logWriter) Write(line []byte) (int, error) {
	w.buffer.mu.Lock()
	defer w.buffer.mu.Unlock()
	w.buffer.lines = append(w.buffer.lines, logLine{w.daemon, string(line)})
	return len(line), nil
}

func (b *logBuffer) logger(daemon string) *zap.Logger {
	format := zap.NewDevelopmentEncoderConfig()
	format.EncodeTime = zapcore.TimeEncoderOfLayout("15:04:05.000")
	core := zapcore.NewCore(zapcore.NewConsoleEncoder(format), zapcore.AddSync(logWriter{b, daemon}), zap.InfoLevel)
	return zap.New(core).Named(daemon)
}

// Log returns what all daemons have logged.
func (c *Cluster) Log() string { return c.log.of("") }

// of returns the lines of one daemon, or all lines for "".
func (b *logBuffer) of(daemon string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	var text strings.Builder
	for _, line := range b.lines {
		if daemon == "" || line.daemon == daemon {
			text.WriteString(line.text)
		}
	}
	return text.String()
}

// report prints the last lines if the test has failed.
func (b *logBuffer) report(t testing.TB) {
	if !t.Failed() {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	last := b.lines[max(0, len(b.lines)-*logLines):]
	var text strings.Builder
	for _, line := range last {
		text.WriteString(line.text)
	}
	t.Logf("the last %d of %d lines of the daemons' log (-cluster.log=N prints more):\n%s", len(last), len(b.lines), text.String())
}
