package daemon

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"
)

// nextRelease is the release that the main branch leads to. It names the builds between two tags.
const nextRelease = "0.7.0"

// stamp is "DESCRIPTION,COMMIT,SECONDS[,dirty]": the output of "git describe", and the hash and time of the commit.
// "make build" sets it with the linker, and "git archive" replaces the placeholder (see .gitattributes).
var stamp = "$Format:%(describe:tags,match=v[0-9]*),%H,%ct$"

// ThisBuild is the source that this program was built from.
var ThisBuild = findBuild(stamp, buildInfo())

// Version is what "ashlar version" prints and daemons report to the cluster. Compare it only for equality: feature
// levels decide what works together.
var Version = ThisBuild.Version()

// Build identifies the source of a program. Unknown fields are zero.
type Build struct {
	// Tag is the newest version tag at or before the commit, without the "v". Tagged reports whether it is at the commit.
	Tag    string
	Tagged bool
	// Commit is the hash of the commit, which may be abbreviated, and Time its commit date.
	Commit string
	Time   time.Time
	// Dirty reports whether there were uncommitted changes.
	Dirty bool
}

const (
	commitDigits = 12
	timeLayout   = "20060102150405"
)

var (
	releaseTag = regexp.MustCompile(`^v(\d+\.\d+\.\d+(?:-[0-9A-Za-z.]+)?)$`)
	// afterTag is what "git describe" appends to the tag of an earlier commit.
	afterTag = regexp.MustCompile(`-\d+-g[0-9a-f]+$`)
	// pseudoVersion matches the version that Go gives to a commit without a tag: https://go.dev/ref/mod#pseudo-versions.
	pseudoVersion = regexp.MustCompile(`^v(\d+\.\d+)\.(\d+)(-[0-9A-Za-z.]+?)??(?:[-.]0\.|-)(\d{14})-([0-9a-f]{12})$`)
)

// Version returns a semantic version. With "~" in place of "-", dpkg and rpm sort these in the same order:
//
//	0.7.0-dev                                       source without any information from git
//	0.7.0-dev.20261227042101+g5259cebf1234          a commit before the tag, with its time in UTC
//	0.7.0-dev.20261227042101+g5259cebf1234.dirty    the same with uncommitted changes
//	0.7.0-rc.1+g927619d30000                        the tag v0.7.0-rc.1
//	0.7.0-rc.1.20261228090000+g8a4c33480000         a later commit
//	0.7.0+g0b0c7ba70000                             the tag v0.7.0
//	0.7.1-dev.20270102100000+geac598560000          a later commit, until nextRelease is raised
func (b Build) Version() string {
	v := b.Tag
	if !b.Tagged {
		v = prerelease(b.Tag)
		if !b.Time.IsZero() {
			v += "." + b.Time.UTC().Format(timeLayout)
		}
	}
	var build []string
	if b.Commit != "" {
		build = append(build, "g"+b.Commit[:min(len(b.Commit), commitDigits)])
	}
	if b.Dirty {
		build = append(build, "dirty")
	}
	return strings.TrimSuffix(v+"+"+strings.Join(build, "."), "+")
}

// prerelease returns the common prefix of the versions of the commits after a tag.
func prerelease(tag string) string {
	last, next := releaseNumbers(tag), releaseNumbers(nextRelease)
	switch {
	case slices.Compare(last, next) < 0:
		return nextRelease + "-dev"
	case strings.Contains(tag, "-"):
		return tag
	}
	return fmt.Sprintf("%d.%d.%d-dev", last[0], last[1], last[2]+1)
}

// releaseNumbers returns the major, minor and patch number of a version, and zeros for an empty one.
func releaseNumbers(version string) []int {
	n := make([]int, 3)
	_, _ = fmt.Sscanf(version, "%d.%d.%d", &n[0], &n[1], &n[2])
	return n
}

func buildInfo() *debug.BuildInfo {
	info, _ := debug.ReadBuildInfo()
	return cmp.Or(info, &debug.BuildInfo{})
}

// findBuild uses the stamp if it has been filled in, and otherwise what the go command has recorded.
func findBuild(stamp string, info *debug.BuildInfo) Build {
	if f := strings.Split(stamp, ","); len(f) >= 3 && !strings.HasPrefix(stamp, "$") {
		b := Build{Dirty: f[len(f)-1] == "dirty"}
		if b.Dirty {
			f = f[:len(f)-1]
		}
		// Git before 2.35 leaves the description's placeholder, with its comma, in an archive. So count from the end.
		b.Commit = f[len(f)-2]
		if seconds, err := strconv.ParseInt(f[len(f)-1], 10, 64); err == nil {
			b.Time = time.Unix(seconds, 0).UTC()
		}
		if m := releaseTag.FindStringSubmatch(afterTag.ReplaceAllString(f[0], "")); m != nil {
			b.Tag, b.Tagged = m[1], !afterTag.MatchString(f[0])
		}
		return b
	}
	b := moduleBuild(strings.TrimSuffix(info.Main.Version, "+dirty"))
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Commit = s.Value
		case "vcs.time":
			b.Time, _ = time.Parse(time.RFC3339, s.Value) // zero if malformed
		case "vcs.modified":
			b.Dirty = s.Value == "true"
		}
	}
	return b
}

// moduleBuild returns what the version of a Go module says about its source.
func moduleBuild(version string) Build {
	if m := pseudoVersion.FindStringSubmatch(version); m != nil {
		b := Build{Commit: m[5]}
		b.Time, _ = time.Parse(timeLayout, m[4]) // zero if malformed
		patch, _ := strconv.Atoi(m[2])
		if m[3] != "" {
			b.Tag = m[1] + "." + m[2] + m[3]
		} else if patch > 0 { // Go has added 1
			b.Tag = fmt.Sprint(m[1], ".", patch-1)
		}
		return b
	}
	if m := releaseTag.FindStringSubmatch(version); m != nil {
		return Build{Tag: m[1], Tagged: true}
	}
	return Build{}
}
