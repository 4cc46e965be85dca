package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"
)

// RunSuite runs the tests of a suite beside the probe for stalls of the test machine, and returns the exit status.
func RunSuite(m *testing.M) int {
	stopProbe, err := stalls.watch()
	if err != nil {
		fmt.Fprintln(os.Stderr, "e2e: starting the stall probe:", err)
		return 1
	}
	code := m.Run()
	if err := stopProbe(); err != nil {
		fmt.Fprintln(os.Stderr, "e2e: stall probe:", err)
		return 1
	}
	return code
}

// Binary is the program under test.
func Binary(t testing.TB) string {
	t.Helper()
	name := os.Getenv("E2E_BINARY")
	if name == "" {
		name = filepath.Join("..", "..", "bin", "ashlar")
	}
	abs, err := filepath.Abs(name)
	if err != nil {
		t.Fatal(err)
	}
	return abs
}

// Foreign reports whether the tests run against a target other than ashlar.
func Foreign() bool { return os.Getenv("E2E_ORACLE") != "" || os.Getenv("E2E_PORTAL") != "" }

// SkipForeign skips a test that needs ashlar's own administration or processes.
func SkipForeign(t *testing.T) {
	t.Helper()
	if Foreign() {
		t.Skip("needs ashlar; the tests run against an oracle")
	}
}

// Sized returns short under -short, and full otherwise. It is for smoke tests: see SelectSmoke.
func Sized[T any](short, full T) T {
	if testing.Short() {
		return short
	}
	return full
}

// Seconds is the length of a load phase: E2E_SECONDS, else the default.
func Seconds(t *testing.T, def int) time.Duration {
	t.Helper()
	return time.Duration(Number(t, "E2E_SECONDS", def)) * time.Second
}

// Number reads a number from the environment.
func Number(t *testing.T, name string, def int) int {
	t.Helper()
	s := os.Getenv(name)
	if s == "" {
		return def
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 {
		t.Fatalf("%s=%q: want a positive number", name, s)
	}
	return n
}
