//go:build e2e

package machines

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// hashedVolume has one backup, and has not changed since. It exists from level-7 on.
const hashedVolume = "hashed"

func (in *installations) backUpHashed(manifest keptManifest) {
	in.update(manifest.OtherLogins[hashedVolume], 0, keptContent(hashedVolume, 1))
	in.primary.run("ashlar backup create " + hashedVolume + " --wait")
}

// checkRepositoryCopies checks that each manifest and index has a copy, and reads backups from the copies alone.
func (in *installations) checkRepositoryCopies(want keptManifest) {
	dir := in.t.TempDir()
	repository, keyFile := filepath.Join(dir, "repository"), filepath.Join(dir, "key")
	e2e.Must(in.t, os.CopyFS(repository, os.DirFS(filepath.Join(in.dir, "repository"))))
	e2e.Must(in.t, os.WriteFile(keyFile, []byte(want.RepositoryKey), 0o600))
	for _, pattern := range []string{"*/*/backup/*", "*/*/index/*/*"} {
		objects, err := filepath.Glob(filepath.Join(repository, pattern))
		e2e.Must(in.t, err)
		if len(objects) == 0 {
			in.t.Fatalf("the repository has no object %s", pattern)
		}
		for _, object := range objects {
			if strings.HasSuffix(object, ".copy") {
				continue
			}
			if !slices.Contains(objects, object+".copy") {
				in.t.Errorf("%s has no copy", object)
			}
			e2e.Must(in.t, os.Remove(object))
		}
	}

	for backup, content := range map[string]keptSnapshot{"db@" + want.Backup: {"db", 1}, "db@latest": {"db", 2}, "log@latest": {"log", 2}} {
		got := in.primary.run(fmt.Sprintf("ashlar backup extract %s - --repository-url %s --key-file %s", backup, repository, keyFile))
		if got != string(keptContent(content.Volume, content.Writes)) {
			in.t.Errorf("without the original manifests and indexes, %s lacks its content", backup)
		}
	}
}

// checkRepositoryHashes rewrites hashedVolume with a change in each piece, and deletes the snapshot of its backup. Only the
// stored hashes then show the next backup which blocks are the same.
func (in *installations) checkRepositoryHashes(want keptManifest) {
	var snapshots []struct{ Volume, Name string }
	in.primary.runJSON("ashlar volume snapshot list", &snapshots)
	for _, s := range snapshots {
		if s.Volume == hashedVolume {
			in.primary.run("ashlar volume snapshot delete " + s.Volume + "@" + s.Name)
		}
	}

	content := keptContent(hashedVolume, 1)
	disk := in.open(want.OtherLogins[hashedVolume], 0)
	defer disk.Close()
	rewritten := 0
	for at := 0; at < len(content); at += 2 * keptPiece { // the other pieces are empty
		copy(content[at:], "changed")
		disk.write(at, content[at:at+keptPiece])
		rewritten += keptPiece / layout.BlockSize
	}

	var job struct{ Backup string }
	in.primary.runJSON("ashlar backup create "+hashedVolume+" --wait", &job)
	packs, err := filepath.Glob(filepath.Join(in.dir, "repository/*/*/data", job.Backup, "*"))
	e2e.Must(in.t, err)
	if len(packs) != 1 {
		in.t.Fatalf("the backup has the packs %q, want one", packs)
	}
	pack, err := os.Stat(packs[0])
	e2e.Must(in.t, err)
	const hashBytes = 16 // what each block adds to a pack, however well it compresses
	if pack.Size() >= int64(rewritten*hashBytes) {
		in.t.Errorf("the pack has %d bytes, enough for all %d rewritten blocks", pack.Size(), rewritten)
	}

	got := in.primary.run("ashlar backup restore " + job.Backup + " --suffix -restored --wait >&2 && " +
		"ashlar volume snapshot create hashed-restored --name check >&2 && ashlar volume export hashed-restored@check -")
	if got != string(content) {
		in.t.Error("the backup that was compared by the stored hashes lacks its content")
	}
}
