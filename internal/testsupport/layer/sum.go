package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
)

// errFailed makes the process exit with 1; the failures are printed above.
var errFailed = errors.New("tests failed")

// readResults returns the layers in a results file. There is at least one.
func readResults(name string) ([]counts, error) {
	data, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	var layers []counts
	for line := range bytes.Lines(data) {
		var c counts
		if err := json.Unmarshal(line, &c); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		layers = append(layers, c)
	}
	if len(layers) == 0 {
		return nil, fmt.Errorf("%s: no layer left a result", name)
	}
	return layers, nil
}

// summarize prints the table of the layers in the results file and the closing line.
func summarize(w io.Writer, name string) error {
	layers, err := readResults(name)
	if err != nil {
		return err
	}
	var all counts
	fmt.Fprintf(w, "\n%-12s %7s %7s %8s %8s %8s\n", "layer", "passed", "failed", "skipped", "seconds", "CPU")
	for _, c := range layers {
		fmt.Fprintf(w, "%-12s %7d %7d %8d %8.0f %8.0f\n", c.Layer, c.Passed, c.Failed, c.Skipped, c.Seconds, c.CPU)
		all.Passed += c.Passed
		all.Failed += c.Failed
		all.Skipped += c.Skipped
		all.Failures = append(all.Failures, c.Failures...)
		all.Slowest = append(all.Slowest, c.Slowest...)
	}
	fmt.Fprintln(w, "\nslowest:")
	for _, t := range slowest(all.Slowest) {
		fmt.Fprintf(w, "  %5.0f s  %s\n", t.Seconds, t.Test)
	}
	if len(all.Failures) > 0 {
		fmt.Fprintln(w, "\nfailed:")
		for _, s := range all.Failures {
			fmt.Fprintln(w, "  "+s)
		}
	}
	fmt.Fprintf(w, "\n%d passed, %d failed, %d skipped\n", all.Passed, all.Failed, all.Skipped)
	if all.Failed > 0 || all.Passed == 0 {
		return errFailed
	}
	return nil
}
