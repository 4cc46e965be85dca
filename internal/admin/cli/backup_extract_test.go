package cli

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/backup/repository"
)

// The sample repository has a large backup by one cluster, and a small and a deleted one by another.
const (
	sampleFamily                            = "/6001405f00000000000000000000abcd"
	sampleFirst, sampleSecond               = "aaaa0000aaaa0000" + sampleFamily, "bbbb1111bbbb1111" + sampleFamily
	sampleLarge, sampleSmall, sampleDeleted = "20260101-000002-abcdef", "20260101-000003-abcdef", "20260101-000004-abcdef"
)

// sample is a copy of the sample repository.
type sample struct {
	t   *testing.T
	dir string
}

func newSample(t *testing.T) sample {
	s := sample{t, t.TempDir()}
	s.check(os.CopyFS(s.dir, os.DirFS("../../backup/repository/testdata/format-1")))
	return s
}

func (s sample) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s sample) path(name string) string { return filepath.Join(s.dir, name) }

func (s sample) read(name string) []byte {
	s.t.Helper()
	data, err := os.ReadFile(s.path(name))
	s.check(err)
	return data
}

// run runs a backup command, which must fail with a text that contains problem, or succeed if that is empty.
func (s sample) run(problem string, args ...string) (stdout, stderr string) {
	s.t.Helper()
	root := &cobra.Command{Use: "ashlar", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(Commands()...)
	var out, errs bytes.Buffer
	root.SetOut(&out)
	root.SetErr(&errs)
	root.SetArgs(slices.Concat([]string{"backup", args[0], "--repository-url", s.path("repository"), "--key-file", s.path("key")}, args[1:]))
	if err := root.ExecuteContext(s.t.Context()); (err == nil) != (problem == "") || err != nil && !strings.Contains(err.Error(), problem) {
		s.t.Fatalf("%q: got %v, want %q", args, err, problem)
	}
	return out.String(), errs.String()
}

// checkImage compares an image with the digest of the small backup.
func (s sample) checkImage(image []byte) {
	s.t.Helper()
	var digests map[string]string
	s.check(json.Unmarshal(s.read("backups.json"), &digests))
	lines := fmt.Appendln(nil, len(image))
	for at := 0; at < len(image); at += 4096 {
		block := make([]byte, 4096)
		copy(block, image[at:])
		if !bytes.Equal(block, zeroes[:4096]) {
			lines = fmt.Appendf(lines, "%d %x\n", at, block)
		}
	}
	if fmt.Sprintf("%x", sha256.Sum256(lines)) != digests[sampleSecond+"/backup/"+sampleSmall] {
		s.t.Fatal("the image differs from the backup")
	}
}

func TestExtract(t *testing.T) {
	s := newSample(t)
	s.run("--cluster ID:\n  aaaa0000aaaa0000: last backup payroll@"+sampleLarge, "extract", "payroll@latest", s.path("image"))
	s.run("bbbb1111bbbb1111: last backup payroll@"+sampleSmall, "verify", "payroll@latest")
	out, _ := s.run("", "extract", "payroll@latest", s.path("image"), "--cluster", "bbbb", "-o", "json")
	var result extractOut
	s.check(json.Unmarshal([]byte(out), &result))
	if result.ID != sampleSmall || result.TransferredBytes == 0 {
		t.Errorf("%+v", result)
	}
	s.checkImage(s.read("image"))
	out, _ = s.run("", "extract", sampleSmall, "-")
	s.checkImage([]byte(out))

	s.run("already exists", "extract", sampleSmall, s.path("image"))
	s.run("named like a .gz file", "extract", sampleSmall, s.path("image.gz"))
	s.run("is a directory", "extract", sampleSmall, s.dir)
	s.run("no backup", "extract", "other@latest", "-")
	s.run("--deleted", "extract", sampleDeleted, "-")
	s.run("", "extract", sampleDeleted, "-", "--deleted")
	s.check(repository.WriteKeyFile(s.path("wrong"), repository.NewKey()))
	s.run("the key does not belong", "extract", sampleSmall, "-", "--key-file", s.path("wrong"))

	s.check(os.Remove(s.path("repository/ashlar.json")))
	out, notes := s.run("", "extract", sampleSmall, "-")
	s.checkImage([]byte(out))
	if !strings.Contains(notes, "key_check") {
		t.Errorf("no remedy for the lost ashlar.json: %s", notes)
	}
}

func TestExtractResumes(t *testing.T) {
	s := newSample(t)
	args := []string{"extract", "payroll@latest", s.path("image"), "--cluster", "aaaa", "-o", "json"}
	indexes, err := filepath.Glob(s.path("repository/" + sampleFirst + "/index/20260101-000001-abcdef/*"))
	if err != nil || len(indexes) != 1 {
		t.Fatal(indexes, err)
	}
	s.check(os.Rename(indexes[0], s.path("index of the second slice")))
	s.run(filepath.Base(indexes[0]), args...)
	s.run("the backup is damaged", "verify", sampleLarge)
	if _, err := os.Stat(s.path("image")); err == nil {
		t.Fatal("an incomplete image has its final name")
	}

	s.check(os.Rename(s.path("index of the second slice"), indexes[0]))
	out, _ := s.run("", args...)
	var result extractOut
	s.check(json.Unmarshal([]byte(out), &result))
	info, err := os.Stat(s.path("image"))
	s.check(err)
	if result.ResumedBytes == 0 || info.Size() != result.SizeBytes || info.Sys().(*syscall.Stat_t).Blocks*512 > 16<<20 {
		t.Errorf("%+v, %+v", result, info)
	}
}

func TestListAndVerifyWithoutCluster(t *testing.T) {
	s := newSample(t)
	if out, _ := s.run("", "list", "payroll"); !strings.Contains(out, sampleLarge) || !strings.Contains(out, sampleSmall) || strings.Contains(out, sampleDeleted) {
		t.Errorf("list:\n%s", out)
	}
	if out, _ := s.run("", "list", "--deleted"); strings.Contains(out, sampleSmall) || !strings.Contains(out, sampleDeleted) {
		t.Errorf("list --deleted:\n%s", out)
	}
	s.run("", "verify", sampleSmall, "--data")
	packs, err := filepath.Glob(s.path("repository/" + sampleSecond + "/data/" + sampleSmall + "/*"))
	s.check(err)
	pack, err := os.ReadFile(packs[0])
	s.check(err)
	pack[len(pack)-1] ^= 1
	s.check(os.WriteFile(packs[0], pack, 0o600))
	s.run("", "verify", sampleSmall)
	s.run(filepath.Base(packs[0]), "verify", sampleSmall, "--data")
}

func TestDeviceSinkOverwrites(t *testing.T) {
	s := sample{t, t.TempDir()}
	want := bytes.Repeat([]byte{1}, 4<<20)
	s.check(os.WriteFile(s.path("device"), want, 0o600))
	f, err := os.OpenFile(s.path("device"), os.O_WRONLY, 0)
	s.check(err)
	sink := &deviceSink{ctx: t.Context(), f: f, size: 3 << 20}
	clear(want[:sink.size])
	for _, offset := range []int64{4096, 2<<20 + 4096} {
		copy(want[offset:], "data")
		s.check(sink.put(offset, want[offset:offset+4096], nil))
	}
	s.check(sink.end())
	s.check(f.Close())
	if !bytes.Equal(s.read("device"), want) {
		t.Error("the device differs")
	}
}
