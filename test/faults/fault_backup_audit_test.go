//go:build e2e

package faults

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// auditedRepository reads a repository as docs/reference/backup-format.md describes it. It shares no code with package
// repository, and bypasses the proxy.
type auditedRepository struct {
	t                        *testing.T
	name                     string
	config                   bucket.Config
	bucket                   bucket.Bucket
	keyFile, credentialsFile string
	key                      []byte
}

// addRepository adds a new repository that the cluster reaches through the proxy.
func (r *backupRig) addRepository(name string) *auditedRepository {
	a := &auditedRepository{
		t: r.t, name: name, config: r.server.NewConfig(), keyFile: filepath.Join(r.t.TempDir(), "key"), credentialsFile: r.server.CredentialsFile(r.t),
	}
	r.run("repository add %s %s --endpoint %s --region %s --credentials-file %s --key-file %s",
		name, a.config.URL, r.proxy.Endpoint, a.config.Region, a.credentialsFile, a.keyFile)
	text, err := os.ReadFile(a.keyFile)
	e2e.Must(r.t, err)
	groups := regexp.MustCompile(`ashlar-key-1((?:-[0-9a-f]{8}){8})`).FindStringSubmatch(string(text))[1]
	a.key, err = hex.DecodeString(strings.ReplaceAll(groups, "-", ""))
	e2e.Must(r.t, err)
	a.bucket, err = bucket.Open(a.config)
	e2e.Must(r.t, err)
	return a
}

// directFlags returns the flags of the commands that need no cluster.
func (a *auditedRepository) directFlags() string {
	return fmt.Sprintf("--repository-url %s --endpoint %s --region %s --credentials-file %s --key-file %s",
		a.config.URL, a.config.Endpoint, a.config.Region, a.credentialsFile, a.keyFile)
}

// list returns the sorted names of all objects.
func (a *auditedRepository) list() (names []string) {
	e2e.Must(a.t, a.bucket.List(a.t.Context(), "", true, func(o bucket.Object) error {
		names = append(names, o.Name)
		return nil
	}))
	slices.Sort(names)
	return names
}

func (a *auditedRepository) get(name string) []byte {
	a.t.Helper()
	object, err := a.bucket.Get(a.t.Context(), nil, name, 0, 64*e2e.MiB)
	if err != nil {
		a.t.Fatalf("read %s: %v", name, err)
	}
	return object
}

// record decrypts and decompresses a record of an object.
func (a *auditedRepository) record(name string, object []byte, from, to int) []byte {
	key, err := hkdf.Key(sha256.New, a.key, object[24:48], fmt.Sprintf("ashlar object 1 %x %s", object[8:24], name), 32)
	e2e.Must(a.t, err)
	block, err := aes.NewCipher(key)
	e2e.Must(a.t, err)
	gcm, err := cipher.NewGCM(block)
	e2e.Must(a.t, err)
	nonce := make([]byte, gcm.NonceSize())
	binary.LittleEndian.PutUint64(nonce, uint64(from))
	plain, err := gcm.Open(nil, nonce, object[from:to], nil)
	if err != nil {
		a.t.Fatalf("decrypt %s: %v", name, err)
	}
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
	e2e.Must(a.t, err)
	defer decoder.Close()
	content, err := decoder.DecodeAll(plain[4:], nil)
	e2e.Must(a.t, err)
	return content
}

// auditedIndex is the reference to an index of format 2.
type auditedIndex struct {
	Index string
	Head  int
}

// indexHead is the first record of an index.
type indexHead struct {
	Older []auditedIndex
	Packs []struct {
		Name   string
		Hashes int
	}
}

const objectHeader = 48

func (a *auditedRepository) head(ref auditedIndex) (head indexHead) {
	e2e.Must(a.t, json.Unmarshal(a.record(ref.Index, a.get(ref.Index), objectHeader, ref.Head), &head))
	return head
}

// referenced returns a manifest and its indexes with their copies, and the packs that these name. Each has the offset of
// its hashes if it is a pack, and otherwise 0.
func (a *auditedRepository) referenced(manifestName string) map[string]int {
	var manifest struct{ Slices []auditedIndex }
	object := a.get(manifestName)
	names := map[string]int{manifestName: 0, manifestName + ".copy": 0}
	e2e.Must(a.t, json.Unmarshal(a.record(manifestName, object, objectHeader, len(object)), &manifest))
	for _, newest := range manifest.Slices {
		for _, layer := range append(a.head(newest).Older, newest) {
			names[layer.Index] = 0
			names[layer.Index+".copy"] = 0
			for _, p := range a.head(layer).Packs {
				names[p.Name] = p.Hashes
			}
		}
	}
	return names
}

// objectKind returns the part of an object's name after CLUSTER/FAMILY, such as "data" or "state/pin".
func objectKind(name string) string {
	parts := strings.Split(name, "/")
	switch {
	case len(parts) == 1:
		return name
	case parts[1] == "documents" || parts[1] == "key" || parts[1] == "owner": // the cluster writes them in the background
		return "documents"
	case parts[1] == "check":
		return parts[1]
	case len(parts) > 4 && parts[2] == "state":
		return "state/" + parts[3]
	case len(parts) > 2:
		return parts[2]
	}
	return ""
}

// checkPrune prunes once, and checks the objects that remain.
func (r *backupRig) checkPrune() {
	r.t.Helper()
	r.awaitNoJobs()
	before := r.repo.list()
	if len(r.backups) == 0 && !slices.ContainsFunc(before, func(name string) bool { return strings.Count(name, "/") > 2 && objectKind(name) != "documents" }) {
		return // nothing was ever backed up
	}
	j := r.awaitDone(backupCall(r, r.api.PruneRepository, &metav1.PruneRepositoryRequest{Name: r.repo.name}))
	r.awaitNoJobs()
	r.logf("job %d: the prune deleted %d of %d objects", j.GetId(), j.GetDeletedObjects(), len(before))
	r.checkObjects()
}

// checkObjects checks that the repository has all objects of the expected backups, and no others but its bookkeeping.
func (r *backupRig) checkObjects() {
	r.t.Helper()
	have := r.repo.list()
	want := map[string]bool{}
	pruned := map[string]bool{}
	for _, b := range r.backups {
		for _, v := range b.volumes {
			i := slices.IndexFunc(have, func(name string) bool { return strings.HasSuffix(name, "/"+v.family+"/backup/"+b.id) })
			if i < 0 {
				r.t.Fatalf("the manifest of %s@%s is missing", v.name, b.id)
			}
			for name := range r.repo.referenced(have[i]) {
				want[name] = true
			}
		}
	}
	var garbage []string
	for _, name := range have {
		switch kind := objectKind(name); {
		case want[name]:
			delete(want, name)
		case kind == "state/pruned" && !pruned[filepath.Dir(name)]: // one record for each volume
			pruned[filepath.Dir(name)] = true
		case kind != "ashlar.json" && kind != "documents":
			garbage = append(garbage, name)
		}
	}
	if len(want) > 0 || len(garbage) > 0 {
		r.t.Fatalf("after a prune, these referenced objects are missing: %v\nand these unreferenced ones remain: %v", slices.Sorted(maps.Keys(want)), garbage)
	}
}
