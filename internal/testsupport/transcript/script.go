package transcript

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// Script runs steps, and records them. Only the test's own goroutine may use it, inside simnet.Test.
type Script struct {
	// Dir is the directory $DIR.
	Dir string

	t         testing.TB
	sites     []*site
	site      *site // the cluster of the present step, or nil before the first
	variables map[string]string
	masks     [][]string // the arguments of each step "mask"
	job       *job       // nil if no command runs in the background
	record    strings.Builder
}

// site is a cluster, and what the steps remember of it.
type site struct {
	*testcluster.Cluster
	name   string
	hosts  map[string]*testcluster.Host      // by volume
	lost   map[string]*testcluster.Disk      // by chunkserver
	agents map[string]*testcluster.DiskAgent // by machine
}

// Result is the outcome of a step.
type Result struct {
	// Stdout has passed the step's filters.
	Stdout, Stderr string
	// Status is the exit status of ashlar, and 1 for any other failure.
	Status int
	// Err is nil if Status is 0.
	Err error
	// Output is what a transcript shows.
	Output string
}

// New returns a script without a cluster. Its first step is usually "cluster".
func New(t testing.TB) *Script {
	Isolate()
	dir := t.TempDir()
	return &Script{Dir: dir, t: t, variables: map[string]string{"DIR": dir}}
}

// Cluster returns the cluster of the present step. Between steps, that is the first one.
func (s *Script) Cluster() *testcluster.Cluster {
	s.t.Helper()
	if s.site == nil {
		s.t.Fatal(`there is no cluster: begin with the step "cluster"`)
	}
	return s.site.Cluster
}

// Named returns the cluster with the given name.
func (s *Script) Named(name string) *testcluster.Cluster {
	s.t.Helper()
	found, err := s.findSite(name)
	if err != nil {
		s.t.Fatal(err)
	}
	return found.Cluster
}

// Adopt adds a cluster that the test has started itself. The record does not show it.
func (s *Script) Adopt(name string, c *testcluster.Cluster) {
	s.sites = append(s.sites, &site{c, name, map[string]*testcluster.Host{}, map[string]*testcluster.Disk{}, map[string]*testcluster.DiskAgent{}})
	s.site = s.sites[0]
}

func (s *Script) findSite(name string) (*site, error) {
	for _, other := range s.sites {
		if other.name == name {
			return other, nil
		}
	}
	return nil, mistakef("there is no cluster %q", name)
}

// Do runs and records a step. Lines after the first are its input. A step that is written incorrectly ends the test.
func (s *Script) Do(text string) Result {
	s.t.Helper()
	line, input, _ := strings.Cut(text, "\n")
	if input != "" && !strings.HasSuffix(input, "\n") {
		input += "\n"
	}
	// The step is recorded first, since it may end the test.
	fmt.Fprintf(&s.record, "%s\n%s----\n", strings.ReplaceAll(line, s.Dir, "$DIR"), input)
	r := s.run(line, input)
	if strings.Contains("\n"+r.Output, "\n\n") {
		fmt.Fprintf(&s.record, "----\n%s----\n----\n\n", r.Output)
	} else {
		fmt.Fprintf(&s.record, "%s\n", r.Output)
	}
	return r
}

// Must runs a step that must succeed, and returns its stdout. The arguments are those of fmt.Sprintf.
func (s *Script) Must(format string, args ...any) string {
	s.t.Helper()
	text := fmt.Sprintf(format, args...)
	r := s.Do(text)
	if r.Err != nil {
		s.t.Fatalf("%s\n%s", text, r.Output)
	}
	return r.Stdout
}

// Comment adds a comment to the record.
func (s *Script) Comment(format string, args ...any) {
	for line := range strings.Lines(fmt.Sprintf(format, args...)) {
		fmt.Fprintf(&s.record, "# %s\n", strings.TrimSuffix(line, "\n"))
	}
}

// String returns the steps so far as a transcript.
func (s *Script) String() string { return s.record.String() }

// output returns what a transcript shows of a result.
func (s *Script) output(r Result) string {
	var all strings.Builder
	for line := range strings.Lines(r.Stdout) {
		fmt.Fprintln(&all, strings.TrimRight(line, " \n"))
	}
	for line := range strings.Lines(r.Stderr) {
		if !strings.HasPrefix(line, "waiting for ") {
			fmt.Fprintln(&all, strings.TrimRight("stderr: "+line, " \n"))
		}
	}
	if r.Status != 0 {
		fmt.Fprintf(&all, "exit status %d\n", r.Status)
	}
	text := strings.ReplaceAll(all.String(), s.Dir, "$DIR")
	for _, args := range s.masks {
		text, _ = mask(s, args, text) // the step has checked the arguments
	}
	return text
}
