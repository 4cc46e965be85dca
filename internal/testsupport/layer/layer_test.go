package main

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// layer runs a shell script as a layer and returns its counts and what was printed.
func layer(t *testing.T, script string) (counts, string) {
	t.Helper()
	var out strings.Builder
	c, err := runLayer(t.Context(), &out, options{name: "l"}, []string{"sh", "-c", script})
	if err != nil {
		t.Fatal(err)
	}
	return c, out.String()
}

func TestCounts(t *testing.T) {
	const head = `cat <<'E'
{"Action":"start","Package":"p"}
{"Action":"run","Package":"p","Test":"TestA"}
{"Action":"output","Package":"p","Test":"TestA","Output":"hello of A\n"}
`
	for _, c := range []struct {
		name, events, after     string
		passed, failed, skipped int
		shows                   string
	}{
		{"pass", `{"Action":"pass","Package":"p","Test":"TestA"}
{"Action":"pass","Package":"p","Test":"TestA/sub"}
{"Action":"pass","Package":"p"}`, "", 1, 0, 0, "1 passed"},
		{"fail shows output", `{"Action":"fail","Package":"p","Test":"TestA"}
{"Action":"fail","Package":"p"}`, "exit 1", 0, 1, 0, "hello of A"},
		{"skip", `{"Action":"skip","Package":"p","Test":"TestA"}
{"Action":"pass","Package":"p","Test":"TestB"}
{"Action":"pass","Package":"p"}`, "", 1, 0, 1, " 1 skipped "},
		{"missing tool", `{"Action":"attr","Package":"p","Test":"TestA","Key":"missing","Value":"xz"}
{"Action":"skip","Package":"p","Test":"TestA"}
{"Action":"attr","Package":"p","Test":"TestB/sub","Key":"missing","Value":"root"}
{"Action":"attr","Package":"p","Test":"TestB","Key":"other","Value":"x"}
{"Action":"pass","Package":"p","Test":"TestB"}
{"Action":"pass","Package":"p"}`, "", 1, 0, 1, "l: skipped for lack of root (1), xz (1)\n"},
		{"panic in a test", `{"Action":"fail","Package":"p"}`, "exit 1", 0, 1, 0, "hello of A"},
		{"package never ends", `{"Action":"pass","Package":"p","Test":"TestB"}`, "", 1, 1, 0, "hello of A"},
		{"build fails", `{"ImportPath":"q","Action":"build-output","Output":"q.go:1: wrong\n"}
{"ImportPath":"q","Action":"build-fail"}
{"Action":"fail","Package":"q","FailedBuild":"q"}
{"Action":"pass","Package":"p","Test":"TestA"}
{"Action":"pass","Package":"p"}`, "exit 1", 1, 1, 0, "q.go:1: wrong"},
		{"command fails alone", `{"Action":"pass","Package":"p","Test":"TestA"}
{"Action":"pass","Package":"p"}`, "exit 3", 1, 1, 0, "exit status 3"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, out := layer(t, head+c.events+"\nE\n"+c.after)
			if got.Passed != c.passed || got.Failed != c.failed || got.Skipped != c.skipped {
				t.Errorf("got %+v", got)
			}
			if !strings.Contains(out, c.shows) {
				t.Errorf("output lacks %q:\n%s", c.shows, out)
			}
		})
	}
	if got, _ := layer(t, "true"); got.Failed != 1 {
		t.Errorf("a layer without tests: got %+v, want a failure", got)
	}
}

// cancelOnFailure ends a context when a layer reports a failed test.
type cancelOnFailure struct{ cancel func() }

func (c cancelOnFailure) Write(p []byte) (int, error) {
	if strings.HasPrefix(string(p), "FAIL p TestA") {
		c.cancel()
	}
	return len(p), nil
}

// TestInterrupted: the layer returns only when the child of its command, which holds the output open, has ended too.
func TestInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	const script = `sleep 600 && echo '{"Action":"pass","Package":"p","Test":"TestB"}' &
echo '{"Action":"fail","Package":"p","Test":"TestA"}'; wait`
	got, err := runLayer(ctx, cancelOnFailure{cancel}, options{name: "l"}, []string{"sh", "-c", script})
	if err != nil || got.Failed == 0 || got.Passed != 0 {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestDeferred(t *testing.T) {
	first, _ := layer(t, `cat <<'E'
{"Action":"attr","Package":"q","Test":"TestB/one","Key":"slow","Value":"true"}
{"Action":"attr","Package":"q","Test":"TestB/two","Key":"slow","Value":"true"}
{"Action":"attr","Package":"p","Test":"TestA","Key":"missing","Value":"xz"}
{"Action":"attr","Package":"r","Test":"TestC","Key":"other","Value":"x"}
{"Action":"skip","Package":"r","Test":"TestD"}
E`)
	dir := t.TempDir()
	results := filepath.Join(dir, "results")
	if err := first.appendTo(results); err != nil {
		t.Fatal(err)
	}
	arguments := filepath.Join(dir, "arguments")
	const script = `echo "$@" >"$0"; echo '{"Action":"pass","Package":"p","Test":"TestA"}'; echo '{"Action":"pass","Package":"p"}'`
	if err := run(t.Context(), options{name: "rest", results: results, deferred: true}, []string{"sh", "-c", script, arguments}); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(arguments)
	if want := "-run ^(TestA|TestB)$ p q\n"; err != nil || string(got) != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}

func TestSummary(t *testing.T) {
	name := filepath.Join(t.TempDir(), "results")
	sum := func() (string, error) {
		var out strings.Builder
		err := summarize(&out, name)
		return out.String(), err
	}
	if _, err := sum(); err == nil {
		t.Error("no file: no error")
	}
	a := counts{Layer: "a", Passed: 3, Skipped: 1, Slowest: []took{{"p TestSlow", 15.4}, {"p TestQuick", 1}}}
	for _, c := range []counts{a, {Layer: "b", Passed: 2, Slowest: []took{{"q TestSlower", 16}}}} {
		if err := c.appendTo(name); err != nil {
			t.Fatal(err)
		}
	}
	out, err := sum()
	if err != nil || !strings.HasSuffix(out, "\n5 passed, 0 failed, 1 skipped\n") {
		t.Errorf("%v\n%s", err, out)
	}
	if want := "slowest:\n     16 s  q TestSlower\n     15 s  p TestSlow\n      1 s  p TestQuick\n"; !strings.Contains(out, want) {
		t.Errorf("output lacks %q:\n%s", want, out)
	}
	if err := (counts{Layer: "c", Failed: 1, Failures: []string{"p TestX"}}).appendTo(name); err != nil {
		t.Fatal(err)
	}
	out, err = sum()
	if !errors.Is(err, errFailed) || !strings.HasSuffix(out, "\n5 passed, 1 failed, 1 skipped\n") || !strings.Contains(out, "p TestX") {
		t.Errorf("%v\n%s", err, out)
	}
	if err := os.WriteFile(name, []byte(`{"layer":"a"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err = sum(); !errors.Is(err, errFailed) {
		t.Errorf("nothing ran: %v", err)
	}
}

// TestFailureTells: the summary repeats the last messages of a failed test, and not the log that it printed.
func TestFailureTells(t *testing.T) {
	c, _ := layer(t, `cat <<'E'
{"Action":"output","Package":"p","Test":"TestA","Output":"    a_test.go:12: 3 blocks are lost\n"}
{"Action":"output","Package":"p","Test":"TestA","Output":"    a_test.go:80: --- c1/chunkserver\n"}
{"Action":"output","Package":"p","Test":"TestA","Output":"        {\"level\":\"info\"}\n"}
{"Action":"output","Package":"p","Test":"TestA","Output":"--- FAIL: TestA (1.00s)\n"}
{"Action":"fail","Package":"p","Test":"TestA"}
{"Action":"fail","Package":"p"}
E
exit 1`)
	if want := []string{"p TestA\n      a_test.go:12: 3 blocks are lost"}; !slices.Equal(c.Failures, want) {
		t.Errorf("got %q, want %q", c.Failures, want)
	}
}

func TestFailedLayerFails(t *testing.T) {
	results := filepath.Join(t.TempDir(), "results")
	if err := run(t.Context(), options{name: "l", results: results}, []string{"false"}); !errors.Is(err, errFailed) {
		t.Errorf("got %v", err)
	}
	if err := summarize(io.Discard, results); !errors.Is(err, errFailed) {
		t.Errorf("summary: got %v", err)
	}
}

func TestUsage(t *testing.T) {
	if err := run(context.Background(), options{}, nil); err == nil {
		t.Error("no arguments: no error")
	}
}

func TestSummaryHasTheReasonOfACrash(t *testing.T) {
	got, _ := layer(t, `cat <<'E'
{"Action":"output","Package":"p","Test":"TestA","Output":"    a_test.go:3: panic: only a message\n"}
{"Action":"output","Package":"p","Test":"TestA","Output":"panic: index out of range\n"}
{"Action":"output","Package":"p","Test":"TestA","Output":"\n"}
{"Action":"output","Package":"p","Test":"TestA","Output":"\tp/a.go:7\n"}
{"Action":"fail","Package":"p"}
E
exit 1`)
	want := "p (package)\n      panic: index out of range\n      p/a.go:7"
	if len(got.Failures) != 1 || got.Failures[0] != want {
		t.Errorf("failures %q, want %q", got.Failures, want)
	}
}
