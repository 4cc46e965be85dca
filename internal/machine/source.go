package machine

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"time"
)

// readEvery is the interval between two reads of the file.
const readEvery = 250 * time.Millisecond

// source follows the configuration file.
type source struct {
	file string
	// text is the content that was last judged, and seen the content of the last read.
	text, seen []byte
	readAt     time.Time
	// invalid is why text is not used, and unreadable why the last read failed.
	invalid, unreadable error
}

// dirLine finds the key dir in a file that cannot be parsed.
var dirLine = regexp.MustCompile(`(?m)^dir: +["']?(/[^\s"']*)`)

// first returns the configuration to start with. If the file is invalid, that is the last valid one: a typing error may go
// unnoticed until a power cut.
func (s *source) first() (*Config, error) {
	text, err := readFile(s.file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, s.notSetUp()
	} else if err != nil {
		return nil, err
	}
	s.text, s.seen = text, text
	c, err := parse(s.file, text, false)
	if err == nil {
		return c, nil
	}
	c = Default()
	s.invalid = err
	if m := dirLine.FindSubmatch(text); m != nil {
		c.Dir = string(m[1])
	}
	if last, bad := Load(c.runFile("machine.yaml")); bad == nil {
		return last, nil
	}
	return nil, err
}

// notSetUp is the error for a file that does not exist.
func (s *source) notSetUp() error {
	return fmt.Errorf("%s does not exist: set up this machine with ashlar setup", s.file)
}

// LoadInUse is like Load, but returns the last valid configuration if the file is invalid.
func LoadInUse(file string) (*Config, error) { return (&source{file: file}).first() }

// changed returns the configuration if the file has a new valid content, and otherwise nil. Two reads must agree, because an
// editor may be writing the file, and its first half may be valid and lack the disks.
func (s *source) changed() *Config {
	if time.Since(s.readAt) < readEvery {
		return nil
	}
	text, err := readFile(s.file)
	settled := bytes.Equal(text, s.seen)
	s.readAt = time.Now()
	s.seen = text
	if !settled {
		return nil
	}
	s.unreadable = err
	if err != nil || bytes.Equal(text, s.text) {
		return nil
	}
	var c *Config
	s.text = text
	c, s.invalid = parse(s.file, text, false)
	return c
}

// problem says why the file is not in use, or is empty.
func (s *source) problem() string {
	switch {
	case s.unreadable != nil:
		return s.unreadable.Error()
	case s.invalid != nil:
		return s.invalid.Error()
	}
	return ""
}
