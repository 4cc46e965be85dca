package main

import (
	"maps"
	"slices"
	"strings"
)

// selection has the names of top-level tests, by the import path of their package.
type selection map[string][]string

// add selects a test, or the parent of a subtest.
func (s selection) add(pkg, test string) {
	top, _, _ := strings.Cut(test, "/")
	if !slices.Contains(s[pkg], top) {
		s[pkg] = append(s[pkg], top)
	}
}

// arguments returns the arguments of "go test" that run the tests. One pattern serves all packages, so a test of the same
// name in another of these packages runs as well.
func (s selection) arguments() []string {
	var tests []string
	for _, names := range s {
		tests = append(tests, names...)
	}
	slices.Sort(tests)
	pattern := "^(" + strings.Join(slices.Compact(tests), "|") + ")$"
	return append([]string{"-run", pattern}, slices.Sorted(maps.Keys(s))...)
}
