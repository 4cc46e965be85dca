package cli

import (
	"bytes"
	"encoding/json"
	"io"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/hosts/selftest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestSelftestArguments refuses what can not be meant, before anything is connected to.
func TestSelftestArguments(t *testing.T) {
	const url = "iscsi://127.0.0.1:1/iqn.2026-11.dev:x/0"
	for want, args := range map[string][]string{
		"windows, esxi or linux":            {"solaris", url},
		"iscsi://[USER":                     {"linux", "127.0.0.1:3260"},
		"--allow-writes":                    {"linux", url, "--allow-writes", "everything"},
		"choose table or json":              {"linux", url, "-o", "xml"},
		"requires both a user and a secret": {"linux", "iscsi://user@127.0.0.1:1/iqn.2026-11.dev:x/0"},
		"--secret-file":                     {"linux", url, "--secret-file", "/nonexistent"},
		"log in to iqn":                     {"linux", url},
		"accepts 2 arg(s)":                  {"linux"},
		"unknown flag: --destroy":           {"linux", url, "--destroy"},
	} {
		c := SelftestCommand()
		c.SilenceErrors, c.SilenceUsage = true, true
		c.SetArgs(args)
		c.SetOut(io.Discard)
		c.SetErr(io.Discard)
		simnet.Test(t, func(t *testing.T) {
			if err := c.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %v, want %q", args, err, want)
			}
		})
	}
}

// TestSelftestWaits names the target that takes the connection and does not answer.
func TestSelftestWaits(t *testing.T) {
	t.Parallel()
	simnet.Test(t, testSelftestWaits)
}

func testSelftestWaits(t *testing.T) {
	l, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c := SelftestCommand()
	c.SilenceErrors, c.SilenceUsage = true, true
	c.SetArgs([]string{"linux", "iscsi://" + l.Addr().String() + "/iqn.2026-11.dev:x/0", "--timeout", "3s"})
	var out, errs bytes.Buffer
	c.SetOut(&out)
	c.SetErr(&errs)
	if err := c.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), "log in to iqn") {
		t.Errorf("got %v", err)
	}
	if want := "waiting for " + l.Addr().String() + " to respond (login)\n"; errs.String() != want || out.Len() > 0 {
		t.Errorf("stderr %q, want %q; stdout %q", errs.String(), want, out.String())
	}
}

// TestSelftestReport prints a report in both forms.
func TestSelftestReport(t *testing.T) {
	r := &selftest.Report{Profile: "esxi", Passed: 1, Failed: 1, Results: []selftest.Result{
		{Area: "A", Check: "one", Verdict: selftest.Pass, Expected: "x", Found: "y"},
		{Area: "B", Check: "two", Verdict: selftest.Fail, Expected: "this", Found: "that", Advice: "Do something."},
	}}
	var table, text bytes.Buffer
	if err := printSelftestReport(&table, r, false); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"PASS  A  one  y\n", "FAIL  B  two  that\n", "expected: this", "Do something.", "1 passed, 1 failed, 0 skipped"} {
		if !strings.Contains(table.String(), want) {
			t.Errorf("%q is not in\n%s", want, table.String())
		}
	}
	if err := printSelftestReport(&text, r, true); err != nil {
		t.Fatal(err)
	}
	var back selftest.Report
	if err := json.Unmarshal(text.Bytes(), &back); err != nil || len(back.Results) != 2 || back.Results[1].Advice != "Do something." {
		t.Errorf("%v: %s", err, text.String())
	}
}
