package smart

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// useScript replaces smartctl with a shell script, and returns its path.
func useScript(t *testing.T, script string) string {
	path := filepath.Join(t.TempDir(), "smartctl")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+script), 0o700); err != nil {
		t.Fatal(err)
	}
	saved := programs
	programs = []string{path}
	t.Cleanup(func() { programs = saved })
	return path
}

func TestRead(t *testing.T) {
	for _, c := range []struct{ name, script, state, reason string }{
		{"good output with a bad status", `echo '{` + passed + `}'; exit 68`, apistate.DriveOK, ""},
		{"standby", `case "$*" in *--nocheck=standby,3*) echo {}; exit 3; esac`, apistate.DriveUnknown, "is in standby"},
		{"endless output", "exec yes", apistate.DriveUnknown, "output is too long"},
		{"killed", "kill -KILL $$", apistate.DriveUnknown, "signal: killed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			useScript(t, c.script)
			got := Read(t.Context(), "/dev/sdx")
			if got.State != c.state || !strings.Contains(got.Reason, c.reason) || got.Device != "/dev/sdx" || got.ReadUnixMs == 0 {
				t.Errorf("got %v", got)
			}
		})
	}
}

func TestReadWithoutProgram(t *testing.T) {
	os.Remove(useScript(t, ""))
	if got := Read(t.Context(), "/dev/sdx"); got.State != apistate.DriveUnknown || got.Reason != errNoProgram.Error() {
		t.Errorf("got %v", got)
	}
}

// A child that keeps the output open stands in for a smartctl that cannot be killed.
func TestReadReturnsWhileProgramHangs(t *testing.T) {
	path := useScript(t, `[ -e "$0.started" ] && echo '{`+passed+`}' && exit
		(touch "$0.started"; while [ -e "$0.hang" ]; do sleep 0.05; done) & wait`)
	if err := os.WriteFile(path+".hang", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	reason := make(chan string, 1)
	go func() { reason <- Read(ctx, "/dev/sdx").Reason }()
	testenv.Eventually(t, "the program starts", func() bool {
		_, err := os.Stat(path + ".started")
		return err == nil
	})
	cancel()
	if got := <-reason; got != errNoResponse.Error() {
		t.Errorf("the first call: %q", got)
	}
	if got := Read(t.Context(), "/dev/sdx"); got.Reason != errNoResponse.Error() {
		t.Errorf("a second program was started: %v", got)
	}
	if got := Read(t.Context(), "/dev/sdy"); got.State != apistate.DriveOK {
		t.Errorf("another drive: %v", got)
	}
	os.Remove(path + ".hang")
	testenv.Eventually(t, "the drive is read again", func() bool {
		return Read(t.Context(), "/dev/sdx").State == apistate.DriveOK
	})
}
