package daemon

import (
	"os/exec"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

const (
	testCommit  = "5259cebf12340000000000000000000000000000"
	placeholder = "$" + "Format:%(describe:tags,match=v[0-9]*),%H,%ct$" // split, so that "git archive" leaves it alone
)

// TestVersion: a commit has the same version whether it is built by make, by go build, or by go install from a proxy.
func TestVersion(t *testing.T) {
	for _, c := range []struct{ describe, module, want string }{
		{"", "v0.0.0-20261227042101-5259cebf1234", "0.7.0-dev.20261227042101+g5259cebf1234"},
		{"v0.6.0-7-g5259cebf", "v0.6.1-0.20261227042101-5259cebf1234", "0.7.0-dev.20261227042101+g5259cebf1234"},
		{"v0.7.0-rc.1", "v0.7.0-rc.1", "0.7.0-rc.1+g5259cebf1234"},
		{"v0.7.0-rc.1-2-g5259cebf", "v0.7.0-rc.1.0.20261227042101-5259cebf1234", "0.7.0-rc.1.20261227042101+g5259cebf1234"},
		{"v0.7.0", "v0.7.0", "0.7.0+g5259cebf1234"},
		{"v0.7.0-1-g5259cebf", "v0.7.1-0.20261227042101-5259cebf1234", "0.7.1-dev.20261227042101+g5259cebf1234"},
		{"v0.10.9-1-g5259cebf", "v0.10.10-0.20261227042101-5259cebf1234", "0.10.10-dev.20261227042101+g5259cebf1234"},
	} {
		check := func(how, stamp, module, modified, want string) {
			info := &debug.BuildInfo{Main: debug.Module{Version: module}}
			if modified != "" {
				info.Settings = []debug.BuildSetting{
					{Key: "vcs.revision", Value: testCommit}, {Key: "vcs.time", Value: "2026-12-27T04:21:01Z"}, {Key: "vcs.modified", Value: modified},
				}
			}
			if got := findBuild(stamp, info).Version(); got != want {
				t.Errorf("%s at %s: %s, want %s", how, c.module, got, want)
			}
		}
		stamp := c.describe + "," + testCommit + ",1798345261"
		check("make", stamp, "(devel)", "", c.want)
		check("make with changes", stamp+",dirty", "(devel)", "", c.want+".dirty")
		check("go build", placeholder, c.module, "false", c.want)
		check("go build with changes", placeholder, c.module+"+dirty", "true", c.want+".dirty")
		if c.describe == c.module { // the proxy does not name the commit of a tag
			c.want = c.module[1:]
		}
		check("go install", placeholder, c.module, "", c.want)
	}
	for stamp, want := range map[string]string{
		placeholder: "0.7.0-dev", "": "0.7.0-dev",
		"%(describe:tags,match=v[0-9]*)," + testCommit + ",1798345261": "0.7.0-dev.20261227042101+g5259cebf1234",
		"v1_bad," + testCommit + ",1798345261":                         "0.7.0-dev.20261227042101+g5259cebf1234",
	} {
		if got := findBuild(stamp, &debug.BuildInfo{Main: debug.Module{Version: "(devel)"}}).Version(); got != want {
			t.Errorf("stamp %q: %s, want %s", stamp, got, want)
		}
	}
}

// TestVersionOrder: package managers see each later build as an upgrade, whatever the hashes are.
func TestVersionOrder(t *testing.T) {
	var versions []string
	for _, stamp := range []string{
		"", ",ffff,1798345261", ",ffff,1798345261,dirty", ",0000,1798345262", "v0.7.0-rc.1,ffff,1798345263", "v0.7.0-rc.1-1-g0000,0000,1798345264",
		"v0.7.0-rc.2,ffff,1798345265", "v0.7.0-rc.10,0000,1798345266", "v0.7.0,ffff,1798345267", "v0.7.0-1-g0000,0000,1798345268", "v0.7.1,0000,1798345269",
	} {
		versions = append(versions, strings.ReplaceAll(findBuild(stamp, &debug.BuildInfo{}).Version(), "-", "~"))
	}
	for tool, less := range map[string]func(a, b string) bool{
		"dpkg": func(a, b string) bool { return exec.Command("dpkg", "--compare-versions", a, "lt", b).Run() == nil },
		"rpm": func(a, b string) bool {
			out, err := exec.Command("rpm", "--eval", "%{lua:print(rpm.vercmp('"+a+"', '"+b+"'))}").Output()
			return err == nil && string(out) == "-1\n"
		},
	} {
		t.Run(tool, func(t *testing.T) {
			testenv.Need(t, tool)
			for i, v := range versions[1:] {
				if !less(versions[i], v) {
					t.Errorf("%s does not sort before %s", versions[i], v)
				}
			}
		})
	}
}
