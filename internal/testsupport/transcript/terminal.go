package transcript

import (
	"io"
	"strings"
	"time"
)

// typingTime is how long the user takes for a line. It is longer than the usual --timeout.
const typingTime = 20 * time.Second

// onTerminal runs a command whose stdin and stderr are a terminal.
func onTerminal(c *Call) error {
	if c.Args[0] != "ashlar" {
		return mistakef("only ashlar can run on a terminal")
	}
	t := &terminal{Writer: c.Stderr, input: c.Input}
	call := &Call{Script: c.Script, Args: c.Args[1:], Stdout: c.Stdout, Stderr: t}
	return call.execute(c.t.Context(), t)
}

// terminal shows what is written to it, and each line that is typed.
type terminal struct {
	io.Writer
	input string
}

// IsTerminal makes package cli ask its questions.
func (*terminal) IsTerminal() bool { return true }

// Read returns one line, or io.EOF as after Ctrl-D.
func (t *terminal) Read(p []byte) (int, error) {
	time.Sleep(typingTime)
	line, rest, found := strings.Cut(t.input, "\n")
	t.input = rest
	_, _ = io.WriteString(t.Writer, line+"\n") // it is a buffer
	if !found {
		return 0, io.EOF
	}
	return copy(p, line+"\n"), nil
}
