package repository

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

func (s *site) open(o Options) (*Repository, error) {
	o.Pool = s.pool
	return Open(s.t.Context(), s.mem, o)
}

func TestOpen(t *testing.T) {
	s := newSite(t)
	if again := must(s.open(Options{Key: testKey, Create: true, ID: s.ID()})); !s.Created() || again.Created() {
		t.Errorf("created: %v, then %v", s.Created(), again.Created())
	}
	good := s.mem.Object(configName)
	for _, c := range []struct {
		config []byte
		o      Options
		want   error
	}{
		{good, Options{Key: NewKey(), Create: true}, ErrWrongKey},
		{good, Options{Key: testKey, ID: newToken()}, ErrOtherRepository},
		{good, Options{Key: NewKey(), ID: newToken()}, ErrOtherRepository},
		{[]byte(`{"format": 3, "id": 7}`), Options{Key: testKey, Create: true}, ErrNewerFormat},
		{[]byte("<html>"), Options{Key: testKey, Create: true}, ErrNoRepository},
		{nil, Options{Key: testKey}, ErrNoRepository},
		{nil, Options{Key: testKey, Create: true, ID: s.ID()}, ErrNoRepository},
	} {
		s.mem.SetObject(configName, c.config)
		_, err := s.open(c.o)
		s.expect(err, c.want)
		if !bytes.Equal(s.mem.Object(configName), c.config) {
			t.Errorf("%v: ashlar.json has changed", c.want)
		}
	}
}

func TestCreateInDirectory(t *testing.T) {
	b := must(bucket.Open(bucket.Config{URL: t.TempDir()}))
	o := Options{Key: testKey, Pool: smallPool()}
	if _, err := Open(t.Context(), b, o); !errors.Is(err, bucket.ErrNoBucket) {
		t.Fatal(err)
	}
	o.Create = true
	if r := must(Open(t.Context(), b, o)); !r.Created() || r.CheckWrite(t.Context(), clusterA) != nil {
		t.Fatal("the repository is not new and writable")
	}
}

func TestCreateAtTheSameTime(t *testing.T) {
	first, second := newSite(t), newSite(t)
	second.mem.SetObject(configName, nil)
	second.mem.SetHook(func(c buckettest.Call) buckettest.Fault {
		if c.Op == buckettest.Create {
			second.mem.SetObject(configName, first.mem.Object(configName))
		}
		return buckettest.Fault{}
	})
	if r := must(second.open(Options{Key: testKey, Create: true})); r.ID() != first.ID() || r.Created() {
		t.Errorf("opened %s, created %v", r.ID(), r.Created())
	}
}

func TestLostConfig(t *testing.T) {
	s := newSite(t)
	_, refs := s.chain(2)
	s.flip(refs[1].manifestName(), 8)
	good := s.mem.Object(configName)
	for _, config := range [][]byte{nil, good[:20], bytes.Replace(good, []byte(s.ID()), []byte(newToken()), 1)} {
		s.mem.SetObject(configName, config)
		_, err := s.open(Options{Key: NewKey(), Create: true, WithoutConfig: true})
		s.expect(err, ErrLostConfig, "key")
		_, err = s.open(Options{Key: testKey, Create: true})
		s.expect(err, ErrLostConfig, string(bytes.TrimSpace(good)))
		s.Repository = must(s.open(Options{Key: testKey, WithoutConfig: true}))
		s.checkAll(refs[0])
	}
}

func TestConfigOfOtherRepository(t *testing.T) {
	s, other := newSite(t), newSite(t)
	_, refs := s.chain(1)
	good := s.mem.Object(configName)
	other.mem.SetObject(configName, nil)
	must(other.open(Options{Key: NewKey(), Create: true}))
	s.mem.SetObject(configName, other.mem.Object(configName))
	_, err := s.open(Options{Key: testKey, Create: true, RestoreConfig: true})
	s.expect(err, ErrReplacedConfig, string(bytes.TrimSpace(good)))
	_, err = s.open(Options{Key: NewKey(), WithoutConfig: true})
	s.expect(err, ErrWrongKey)
	s.Repository = must(s.open(Options{Key: testKey, ID: s.ID(), WithoutConfig: true}))
	s.checkAll(refs[0])
}

// TestConfigInVersions: whatever has happened to the objects of a locked bucket, its past can be opened, and no repository
// takes the place of another.
func TestConfigInVersions(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a server")
	}
	ctx := t.Context()
	server := buckettest.StartLockedServer(t)
	configOf := func(key Key) []byte {
		mem := newSite(t).mem
		mem.SetObject(configName, nil)
		must(Open(ctx, mem, Options{Key: key, Pool: smallPool(), Create: true}))
		return mem.Object(configName)
	}
	for name, c := range map[string]struct {
		// configs are stored after all objects were deleted.
		configs           [][]byte
		restored, sameKey bool
	}{
		"deleted":     {restored: true},
		"garbage":     {configs: [][]byte{[]byte("pay")}, restored: true},
		"many times":  {configs: slices.Repeat([][]byte{[]byte("pay")}, configVersionsMax+1), restored: true},
		"another key": {configs: [][]byte{configOf(NewKey())}},
		"same key":    {configs: [][]byte{configOf(testKey)}, sameKey: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			b := must(bucket.Open(server.NewConfig()))
			o := Options{Key: testKey, Pool: s.pool, Create: true}
			first := must(Open(ctx, b, o))
			s.check(first.PutDocument(ctx, Document{clusterA, "description", "1", []byte("content")}, 0))
			before := time.Now().Truncate(time.Second).Add(time.Second)
			time.Sleep(time.Until(before) + 100*time.Millisecond)
			s.check(errors.Join(b.Delete(ctx, configName), b.Delete(ctx, clusterA+"/documents/description/1")))
			for _, config := range c.configs {
				s.check(b.Put(ctx, configName, config))
			}

			added := must(Open(ctx, b, Options{Key: testKey, Pool: s.pool, WithoutConfig: true}))
			past := must(Open(ctx, must(NewPast(ctx, b, before)), Options{Key: testKey, Pool: s.pool, ID: added.ID(), WithoutConfig: true}))
			if documents, _, err := past.Documents(ctx, "", "description"); err != nil || len(documents) != 1 {
				t.Errorf("the past has %v: %v", documents, err)
			}
			_, err := Open(ctx, must(NewPast(ctx, b, before)), Options{Key: testKey, Pool: s.pool, ID: newToken(), WithoutConfig: true})
			s.expect(err, ErrOtherRepository)
			if c.sameKey {
				return
			}

			_, err = Open(ctx, b, o)
			s.expect(err, ErrReplacedConfig, "--as-of")
			o.RestoreConfig = true
			again, err := Open(ctx, b, o)
			if !c.restored {
				s.expect(err, ErrReplacedConfig, "--read-only", "delete ashlar.json")
				s.check(b.Delete(ctx, configName))
				again, err = Open(ctx, b, o)
			}
			s.check(err)
			if again.ID() != first.ID() || again.Created() || len(again.Warnings()) != 1 {
				t.Errorf("opened %s instead of %s, with the warnings %q", again.ID(), first.ID(), again.Warnings())
			}
			must(Open(ctx, b, Options{Key: testKey, Pool: s.pool, ID: first.ID()}))
		})
	}
}

// TestConfigOfSuccessor: a repository was created in an emptied bucket, with the same key, and has lost its ashlar.json too.
// The cluster that still knows the first repository must not store that one's.
func TestConfigOfSuccessor(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a server")
	}
	ctx := t.Context()
	s := newSite(t)
	b := must(bucket.Open(buckettest.StartLockedServer(t).NewConfig()))
	first := must(Open(ctx, b, Options{Key: testKey, Pool: s.pool, Create: true}))
	s.check(b.Put(ctx, configName, s.mem.Object(configName)))
	second := must(Open(ctx, b, Options{Key: testKey, Pool: s.pool}))
	s.check(second.PutDocument(ctx, Document{clusterB, "description", "1", []byte("content")}, 0))
	s.check(b.Delete(ctx, configName))

	_, err := Open(ctx, b, Options{Key: testKey, Pool: s.pool, ID: first.ID(), RestoreConfig: true})
	s.expect(err, ErrOtherRepository)
	must(Open(ctx, b, Options{Key: testKey, Pool: s.pool, ID: second.ID(), RestoreConfig: true}))
	must(Open(ctx, b, Options{Key: testKey, Pool: s.pool, ID: second.ID()}))
}

func TestObjectIsBoundToRepositoryAndName(t *testing.T) {
	s, other := newSite(t), newSite(t)
	object := s.sealObject("a/b", []byte("content"))
	s.mem.SetObject("a/c", object)
	_, err := s.getObject(t.Context(), "a/c", kib)
	s.expect(err, ErrDamaged)
	copy(object[len(magic):], other.id[:])
	other.mem.SetObject("a/b", object)
	_, err = other.getObject(t.Context(), "a/b", kib)
	s.expect(err, ErrDamaged)
}

func TestScan(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(3)
	foreign := s.run(s.spec(clusterB, v, refs[2])).Ref
	s.existing()
	s.flip(s.alone(refs[2].manifestName()), -1)
	for _, c := range []struct {
		spec     ScanSpec
		want     []Ref
		warnings int
	}{
		{ScanSpec{}, []Ref{refs[0], refs[1], foreign}, 1},
		{ScanSpec{Newest: 1}, []Ref{refs[1], foreign}, 1},
		{ScanSpec{Cluster: clusterB, Families: []string{family, family, "ff"}}, []Ref{foreign}, 0},
		{ScanSpec{ID: refs[0].ID}, refs[:1], 0},
	} {
		got := must(s.Scan(t.Context(), c.spec))
		if !slices.EqualFunc(got.Backups, c.want, func(b Backup, ref Ref) bool { return b.Ref == ref }) || len(got.Warnings) != c.warnings {
			t.Errorf("%+v: %+v", c.spec, got)
		}
	}
	_, err := s.Scan(t.Context(), ScanSpec{Cluster: "../x"})
	s.expect(err, ErrInvalid)
}

func TestDocuments(t *testing.T) {
	s := newSite(t)
	for _, d := range []Document{
		{clusterA, "metadata", "1", []byte("one")},
		{clusterA, "metadata", "2", []byte("two")},
		{clusterA, "metadata", "3", []byte("three")},
		{clusterA, "metadata", "3", []byte("three")},
		{clusterA, "description", "4", []byte("another kind")},
		{clusterB, "metadata", "1", nil},
	} {
		s.check(s.PutDocument(t.Context(), d, 2))
	}
	names := s.names(clusterA + "/documents/metadata/")
	s.flip(names[1], -1)
	got, warnings, err := s.Documents(t.Context(), "", "metadata")
	if err != nil || len(names) != 2 || len(warnings) != 1 || len(got) != 2 || string(got[0].Content) != "two" || got[1].Cluster != clusterB {
		t.Errorf("%q: %v, %q, %v", names, got, warnings, err)
	}
}

func TestExpireDocuments(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(3)
	foreign := s.run(s.spec(clusterB, v, refs[2])).Ref
	// Two documents are from before all backups, and one follows each backup.
	ids := []string{"0", "00"}
	for _, ref := range append(refs, foreign) {
		ids = append(ids, ref.ID+"-later")
	}
	for _, id := range ids {
		s.check(s.PutDocument(t.Context(), Document{clusterA, "description", id, nil}, 0))
	}
	expect := func(before string, want []string) {
		t.Helper()
		s.check(s.ExpireDocuments(t.Context(), clusterA, "description", before))
		got := must(s.documentIDs(t.Context(), clusterA+"/documents/description/"))
		slices.Reverse(got)
		if !slices.Equal(got, want) {
			t.Fatalf("before %s: %v are left, want %v", before, got, want)
		}
	}
	expect("00", ids)
	s.refuse(func(c buckettest.Call) bool { return c.Op == buckettest.List && strings.HasSuffix(c.Name, "/backup/") }, errInjected)
	s.expect(s.ExpireDocuments(t.Context(), clusterA, "description", "9"), errInjected)
	s.mem.SetHook(nil)
	expect("9", ids[1:])
	s.prune(clusterA, refs[0])
	expect("9", ids[2:])
	s.prune(clusterA, refs[1:]...)
	expect("9", ids[4:])
	s.prune(clusterB, foreign)
	expect("9", ids[5:])
}

func TestDocumentStaysUntilSuccessorIsStored(t *testing.T) {
	for _, fault := range faults {
		s := newSite(t)
		s.check(s.PutDocument(t.Context(), Document{clusterA, "metadata", "1", nil}, 1))
		s.mem.SetHook(func(c buckettest.Call) buckettest.Fault {
			if c.Op == buckettest.Create {
				return fault
			}
			return buckettest.Fault{}
		})
		s.expect(s.PutDocument(t.Context(), Document{clusterA, "metadata", "2", nil}, 1), errInjected)
		if len(s.names("/metadata/1")) != 1 {
			t.Errorf("%+v: the only acknowledged document is gone", fault)
		}
	}
}

func TestKeyFile(t *testing.T) {
	key := NewKey()
	path := filepath.Join(t.TempDir(), "key")
	if err := WriteKeyFile(path, key); err != nil || must(os.Stat(path)).Mode() != 0o600 {
		t.Fatal(err)
	}
	if err := WriteKeyFile(path, NewKey()); !errors.Is(err, fs.ErrExist) || must(ReadKeyFile(path)) != key {
		t.Fatalf("a second key replaces the first: %v", err)
	}
	if got := fmt.Sprintf("%v %x %+v", key, key, Options{Key: key}); strings.Count(got, "(secret key)") != 3 {
		t.Errorf("the key is printed: %s", got)
	}
}

func TestParseKey(t *testing.T) {
	file := string(testKey.FileText())
	line := strings.TrimPrefix(file, keyComment)
	var wide []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + file)) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	for _, text := range []string{
		file, line, "\ufeff" + file, string(wide), strings.ToUpper(line), strings.ReplaceAll(file, "\n", "\r"),
		strings.ReplaceAll(line, "-", " \u2013 "), line[:40] + "\r\n  " + line[40:], strings.TrimSpace(line) + " # offsite",
	} {
		if got, err := ParseKey([]byte(text)); err != nil || got != testKey {
			t.Errorf("%q: %v", text, err)
		}
	}
	bad := []string{"", keyComment, line + line, line[:len(line)-3], line + "00", "[default]\naws_secret_access_key = 12345678"}
	for i := range len(line) - 1 {
		bad = append(bad, line[:i]+string(line[i]^1)+line[i+1:])
	}
	for _, text := range bad {
		if _, err := ParseKey([]byte(text)); err == nil || strings.Contains(err.Error(), line[13:21]) || strings.Contains(err.Error(), "12345678") {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestWithS3Server(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a server")
	}
	s := newSite(t)
	v := newVolume(5 * gib)
	b := must(bucket.Open(buckettest.StartServer(t).NewConfig()))
	s.Repository = must(Open(t.Context(), b, Options{Key: testKey, Pool: NewPool(MemoryDefault), Create: true}))
	s.check(s.CheckWrite(t.Context(), clusterA))
	v.fill(s.rng, SliceSize-packMax-mib, packMax+2*mib, noise)
	first := s.backup(v, Ref{})
	v.fill(s.rng, SliceSize, mib, text)
	second := s.backup(v, first.Ref)
	if result := s.prune(clusterA, first.Ref); result.DeletedObjects != 5 {
		t.Errorf("%+v, want a manifest, an index, their copies and a pack", result)
	}
	s.check(s.verify(VerifySpec{Backup: second.Ref, Data: true}))
	if refs := s.checkAll(second.Ref); len(refs) != 1 {
		t.Errorf("%v exist", refs)
	}
}
