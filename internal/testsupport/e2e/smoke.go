package e2e

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// SelectSmoke names the smoke tests of a suite. With -short, only they run, unless -run selects others. Call it first in
// TestMain. It exits if a name is not a test of the suite, so a renamed test cannot drop out of CI unnoticed.
func SelectSmoke(tests ...string) {
	flag.Parse()
	if err := selectSmoke(tests); err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		os.Exit(1)
	}
}

func selectSmoke(tests []string) error {
	if !testing.Short() || flag.Lookup("test.run").Value.String() != "" {
		return nil
	}
	if err := checkDeclared(".", tests); err != nil {
		return err
	}
	return flag.Set("test.run", "^("+strings.Join(tests, "|")+")$")
}

// checkDeclared returns an error unless the test files of a directory declare all of the tests.
func checkDeclared(dir string, tests []string) error {
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		return err
	}
	missing := slices.Clone(tests)
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		missing = slices.DeleteFunc(missing, func(test string) bool { return bytes.Contains(source, []byte("\nfunc "+test+"(")) })
	}
	if len(missing) > 0 {
		return fmt.Errorf("the suite lacks the smoke tests %s", strings.Join(missing, ", "))
	}
	return nil
}
