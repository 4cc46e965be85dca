package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// stamped keeps what is written, each with the second that had begun.
type stamped struct {
	mu    sync.Mutex
	began time.Time
	lines string
}

func (s *stamped) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lines += fmt.Sprintf("%d %s", time.Since(s.began)/time.Second, p)
	return len(p), nil
}

// slowName names a thing as late as a metaserver may.
func slowName(name string) awaited.Name {
	return func(context.Context) string {
		time.Sleep(400 * time.Millisecond)
		return name
	}
}

// TestSilence: a command that waits says so before 2 s have passed, again when it waits for something else, and not more often.
func TestSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &stamped{began: time.Now()}
		ctx, tell := startStatus(t.Context(), io.Discard, w, true)
		end := awaited.On(ctx, slowName("a"))
		time.Sleep(10 * time.Second)
		end()
		defer awaited.On(ctx, awaited.Named("b"))()
		time.Sleep(10 * time.Second)
		fmt.Fprintln(tell, "its own")
		time.Sleep(10 * time.Second)
		tell.Stop()
		if want := "1 waiting for a\n10 waiting for b\n20 its own\n"; w.lines != want {
			t.Errorf("got %s", w.lines)
		}
	})
}

// TestQuick: a command that is quick, or speaks by itself, says nothing more.
func TestQuick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &stamped{began: time.Now()}
		ctx, tell := startStatus(t.Context(), io.Discard, w, false)
		for range 20 {
			end := awaited.On(ctx, awaited.Named("a"))
			time.Sleep(900 * time.Millisecond)
			fmt.Fprintln(tell, "own")
			end()
		}
		tell.Stop()
		if n := bytes.Count([]byte(w.lines), []byte("waiting")); n != 0 {
			t.Errorf("got %s", w.lines)
		}
	})
}

// TestMerged: a program that reads JSON from stdout and stderr as one gets JSON only.
func TestMerged(t *testing.T) {
	open := func(name string) *os.File {
		f, err := os.Create(filepath.Join(t.TempDir(), name))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	one, other := open("one"), open("other")
	terminal, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	for _, c := range []struct {
		out, err io.Writer
		want     bool
	}{{one, one, true}, {one, other, false}, {terminal, terminal, false}, {one, io.Discard, false}} {
		if got := sameOutput(c.out, c.err); got != c.want {
			t.Errorf("%v and %v: %v", c.out, c.err, got)
		}
	}
	for _, json := range []bool{true, false} {
		_, tell := startStatus(t.Context(), one, one, json)
		tell.Note("json %v", json)
		tell.Stop()
	}
	if text, err := os.ReadFile(one.Name()); err != nil || string(text) != "json false\n" {
		t.Errorf("%q, %v", text, err)
	}
}
