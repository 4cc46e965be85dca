package cli_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// TestRepositoryMove: a repository moves only to a copy that has all listed backups, and a refusal changes neither place.
func TestRepositoryMove(t *testing.T) {
	t.Parallel()
	transcript.Test(t, "cluster small chunkservers=1 metaserver.replicas=1", func(t *testing.T, s *transcript.Script) {
		copyTo := func(name string) {
			if err := os.CopyFS(filepath.Join(s.Dir, name), os.DirFS(filepath.Join(s.Dir, "old"))); err != nil {
				t.Fatal(err)
			}
		}
		files := func(name string) (all []string) {
			err := filepath.WalkDir(filepath.Join(s.Dir, name), func(path string, _ fs.DirEntry, err error) error {
				all = append(all, path)
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			return all
		}
		backUp := func(pattern, offset string) string {
			s.Must("write db %s %s", pattern, offset)
			s.Must("ashlar backup create db --wait")
			s.Must("sleep 15s") // until the metadata has been stored
			ids := strings.Fields(s.Must("ashlar backup list | columns ID"))
			return ids[len(ids)-1]
		}
		refused := func(name string, ids ...string) {
			t.Helper()
			before := files(name)
			r := s.Do("ashlar repository update r --url $DIR/" + name + " --scrub-days 5")
			if r.Status == 0 || !strings.Contains(r.Stderr, ": "+strings.Join(ids, ", ")+". Nothing was changed") {
				t.Errorf("%s: %s", name, r.Output)
			}
			if got := s.Must("ashlar repository list -o json | json 0.url 0.scrub.days"); !strings.Contains(got, "/old") || !strings.Contains(got, "days: 30") {
				t.Errorf("after the refusal of %s: %s", name, got)
			}
			if after := files(name); !slices.Equal(after, before) {
				t.Errorf("%s was written to: %v", name, after)
			}
		}
		s.Must("ashlar volume create db --size 16MiB")
		s.Must("ashlar repository add r $DIR/old --key-file $DIR/key")
		first := backUp("a", "0")
		copyTo("early")
		second := backUp("b", "1MiB")
		refused("early", second)

		copyTo("cut")
		packs, err := filepath.Glob(filepath.Join(s.Dir, "cut/*/*/data", first, "*"))
		if err = errors.Join(err, os.Truncate(packs[0], 100)); err != nil {
			t.Fatal(err)
		}
		refused("cut", first, second)

		// The steps that the refusal names.
		s.Must("ashlar repository update r --read-only")
		copyTo("new")
		s.Must("ashlar repository update r --url $DIR/new --read-only=false")
		s.Must("ashlar backup restore db@latest --to restored --wait")
		s.Must("verify restored b 1MiB")

		// All but the early copy is lost.
		if err := os.RemoveAll(filepath.Join(s.Dir, "new")); err != nil {
			t.Fatal(err)
		}
		s.Must("ashlar backup delete %s --yes", second)
		s.Must("ashlar repository update r --url $DIR/early")
		s.Must("ashlar backup restore db@latest --to earlier --wait")
		s.Must("verify earlier a")
		s.Must("verify earlier zero 1MiB")
	})
}
