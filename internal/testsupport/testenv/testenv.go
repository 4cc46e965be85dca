// Package testenv lets a test declare what it needs besides Go: programs, files or root. It also lets a test wait for a
// condition (Eventually), and stay out of "make test" (Slow).
//
// A test that lacks something is skipped, so "go test ./..." passes on any Linux. With ASHLAR_TEST_STRICT set it fails
// instead. CI sets the variable for all layers but "make test", so that a skip cannot hide a test there.
package testenv

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// Root stands for the user root with the right to mount file systems and create namespaces. Root in a container usually
// lacks that right.
const Root = "root"

// MissingAttr is the test attribute that names what a skipped test lacks. The summary of "make test" lists its values.
const MissingAttr = "missing"

const strictVariable = "ASHLAR_TEST_STRICT"

// Need ends the test unless each requirement is met. A requirement is Root, an absolute path, or a program in PATH.
func Need(t testing.TB, requirements ...string) {
	t.Helper()
	for _, requirement := range requirements {
		if !Has(requirement) {
			missing(t, requirement)
		}
	}
}

// Has reports whether a requirement is met. It is for TestMain; tests call Need.
func Has(requirement string) bool {
	switch {
	case requirement == Root:
		return isRoot()
	case filepath.IsAbs(requirement):
		_, err := os.Stat(requirement)
		return err == nil
	default:
		_, err := exec.LookPath(requirement)
		return err == nil
	}
}

// Tool is like Need for a program that "make test-deps" builds, and returns its path. It looks in bin/tools of the working
// directory and its parents, and then in PATH.
func Tool(t testing.TB, name string) string {
	t.Helper()
	dir, _ := os.Getwd()
	for ; len(dir) > 1; dir = filepath.Dir(dir) {
		path, err := exec.LookPath(filepath.Join(dir, "bin", "tools", name))
		if err == nil {
			return path
		}
	}
	path, err := exec.LookPath(name)
	if err != nil {
		missing(t, name)
	}
	return path
}

func missing(t testing.TB, requirement string) {
	t.Helper()
	message := "needs " + requirement
	if requirement != Root && !filepath.IsAbs(requirement) {
		message += ": run make test-deps"
	}
	if os.Getenv(strictVariable) != "" {
		t.Fatal(message)
	}
	t.Attr(MissingAttr, requirement)
	t.Skip(message)
}

func isRoot() bool {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData
	err := unix.Capget(&header, &sets[0])
	return err == nil && os.Geteuid() == 0 && sets[0].Effective&(1<<unix.CAP_SYS_ADMIN) != 0
}
