package testenv

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
)

// recorder notes how a test would have ended.
type recorder struct {
	testing.TB
	outcome string
}

func (r *recorder) Attr(key, value string) { r.outcome += key + "=" + value + " " }

func (r *recorder) Skip(args ...any) {
	r.outcome += "skip: " + fmt.Sprint(args...)
	runtime.Goexit()
}

func (r *recorder) Fatal(args ...any) {
	r.outcome += "fail: " + fmt.Sprint(args...)
	runtime.Goexit()
}

func outcome(t *testing.T, test func(testing.TB)) string {
	r := &recorder{TB: t}
	var wg sync.WaitGroup
	wg.Go(func() { test(r) })
	wg.Wait()
	return r.outcome
}

func writeProgram(t *testing.T, path string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, nil, 0o700); err != nil {
		t.Fatal(err)
	}
}

func TestNeed(t *testing.T) {
	dir := t.TempDir()
	writeProgram(t, filepath.Join(dir, "present"))
	t.Setenv("PATH", dir)
	t.Setenv("CI", "true") // it changes nothing
	for _, c := range []struct {
		strict       string
		requirements []string
		want         string
	}{
		{"", []string{"present", dir}, ""},
		{"1", []string{"present", dir}, ""},
		{"", []string{"present", "absent"}, "missing=absent skip: needs absent: run make test-deps"},
		{"1", []string{"present", "absent"}, "fail: needs absent: run make test-deps"},
		{"", []string{"/no/such/file"}, "missing=/no/such/file skip: needs /no/such/file"},
	} {
		t.Setenv(strictVariable, c.strict)
		got := outcome(t, func(t testing.TB) { Need(t, c.requirements...) })
		if got != c.want {
			t.Errorf("%v, strict %q: got %q, want %q", c.requirements, c.strict, got, c.want)
		}
	}
	if os.Geteuid() != 0 && Has(Root) {
		t.Error("an ordinary user counts as root")
	}
}

func TestTool(t *testing.T) {
	top := t.TempDir()
	built := filepath.Join(top, "bin", "tools", "server")
	writeProgram(t, built)
	writeProgram(t, filepath.Join(top, "package", "server"))
	t.Setenv("PATH", filepath.Join(top, "package"))
	t.Setenv(strictVariable, "1")
	t.Chdir(filepath.Join(top, "package"))
	if got := Tool(t, "server"); got != built {
		t.Errorf("got %s, want %s", got, built)
	}
	got := outcome(t, func(t testing.TB) { Tool(t, "absent") })
	if want := "fail: needs absent: run make test-deps"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSlow(t *testing.T) {
	for quick, want := range map[string]string{"": "", "1": "slow=true skip: slow test: make test-all runs it"} {
		t.Setenv(quickVariable, quick)
		if got := outcome(t, Slow); got != want {
			t.Errorf("quick %q: got %q, want %q", quick, got, want)
		}
	}
}
