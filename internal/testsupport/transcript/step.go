package transcript

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const (
	// waitDefault is the limit of a wait that names none.
	waitDefault = 5 * time.Minute
	// pollMin is the shortest pause between two attempts of a wait.
	pollMin = 250 * time.Millisecond
)

// mistakeError means that a step is written incorrectly.
type mistakeError struct{ error }

func mistakef(format string, args ...any) error { return mistakeError{fmt.Errorf(format, args...)} }

// commandError is the failure of an ashlar command, which has printed its message. A transcript may expect it.
type commandError struct {
	status int
	cause  error
}

func (e commandError) Error() string { return e.cause.Error() }
func (e commandError) Unwrap() error { return e.cause }

func isCommandError(err error) bool { return errors.As(err, new(commandError)) }

// buffer is an output stream. It is safe for concurrent use.
type buffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// run runs a step without recording it.
func (s *Script) run(line, input string) Result {
	s.t.Helper()
	var r Result
	words, err := s.split(line)
	if err == nil {
		r = s.step(words, s.expand(input))
		err = r.Err
	}
	if errors.As(err, new(mistakeError)) {
		s.t.Fatalf("%s: %v", line, err)
	}
	var command commandError
	switch {
	case errors.As(err, &command):
		r.Status = command.status
	case err != nil:
		r.Status = 1
		r.Stderr += err.Error() + "\n"
	}
	r.Output = s.output(r)
	return r
}

// step handles the prefixes "on" and "wait".
func (s *Script) step(words []word, input string) Result {
	switch {
	case len(words) > 2 && words[0].is("on"):
		other, err := s.findSite(words[1].text)
		if err != nil {
			return Result{Err: err}
		}
		previous := s.site
		defer func() { s.site = previous }()
		s.site = other
		return s.step(words[2:], input)
	case len(words) > 1 && words[0].is("wait"):
		limit, err := format.ParseDuration(words[1].text)
		if err != nil {
			return s.wait(waitDefault, words[1:], input)
		}
		return s.wait(limit, words[2:], input)
	}
	return s.pipeline(words, input)
}

func (s *Script) wait(limit time.Duration, words []word, input string) Result {
	began := time.Now()
	for {
		r := s.step(words, input)
		if r.Err == nil || errors.As(r.Err, new(mistakeError)) {
			return r
		}
		waited := time.Since(began)
		if waited >= limit {
			r.Err = fmt.Errorf("waited %v: %s", limit, r.Err.Error()) // no longer an error that a transcript may expect
			return r
		}
		time.Sleep(max(pollMin, waited/20))
	}
}

// pipeline runs a verb, its filters, and a final "> FILE".
func (s *Script) pipeline(words []word, input string) Result {
	file := ""
	switch n := len(words); {
	case n > 1 && words[n-1].is(">/dev/null"):
		file = os.DevNull
		words = words[:n-1]
	case n > 2 && words[n-2].is(">"):
		file = words[n-1].text
		words = words[:n-2]
	}
	stages := [][]word{nil}
	for _, w := range words {
		if w.is("|") {
			stages = append(stages, nil)
		} else {
			stages[len(stages)-1] = append(stages[len(stages)-1], w)
		}
	}
	r := s.call(stages[0], input)
	for _, stage := range stages[1:] {
		text, err := s.filter(texts(stage), r.Stdout)
		if err != nil {
			r.Err = err
			return r
		}
		r.Stdout = text
	}
	if file != "" {
		r.Err = cmp.Or(os.WriteFile(file, []byte(r.Stdout), 0o600), r.Err)
		r.Stdout = ""
	}
	return r
}

// call runs a verb.
func (s *Script) call(words []word, input string) Result {
	var stdout, stderr buffer
	c := &Call{Script: s, Input: input, Stdout: &stdout, Stderr: &stderr}
	streams := map[string]io.Writer{"2>&1": &stdout, "2>/dev/null": io.Discard}
	args := texts(slices.DeleteFunc(words, func(w word) bool {
		stream, ok := streams[w.text]
		if ok {
			c.Stderr = stream
		}
		return ok
	}))
	if len(args) == 0 || verbs[args[0]].Run == nil {
		return Result{Err: mistakef("unknown step %q", args)}
	}
	v := verbs[args[0]]
	c.Args = args[1:]
	if len(c.Args) < v.MinArgs {
		return Result{Err: mistakef("%s needs %d arguments", args[0], v.MinArgs)}
	}
	err := v.Run(c)
	return Result{Stdout: stdout.String(), Stderr: stderr.String(), Err: err}
}
