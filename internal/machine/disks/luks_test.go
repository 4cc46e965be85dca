package disks

import (
	"bytes"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// These tests need no device mapper, so they never open a disk. The suite packages does.

var labDiskKey = recoverykey.DiskKeys{bytes.Repeat([]byte{1}, recoverykey.DiskKeySize)}

// newLUKSLab returns a lab with a device whose encryption was interrupted after cryptsetup had written the header.
func newLUKSLab(t *testing.T) (l *diskLab, d blockdev.Device, uuid string) {
	t.Helper()
	testenv.Need(t, "cryptsetup")
	l = newDiskLab(t)
	if l == nil {
		return nil, d, ""
	}
	info, err := os.Stat(l.Loop("a"))
	l.Must(err)
	d, err = l.device(info)
	l.Must(err)
	l.Source = DerivedFrom(labDiskKey)
	undo := l.tool("cryptsetup", `$real "$@"; exit 1`)
	_, err = l.formatEncrypted(t.Context(), d)
	undo()
	l.Says(err, "exit status 1")
	return l, d, strings.TrimSpace(l.Sh("cryptsetup luksUUID %s", d.Path))
}

func TestEncryptedDiskIsNeverFormatted(t *testing.T) {
	l, d, uuid := newLUKSLab(t)
	if l == nil {
		return
	}
	l.Sh("cryptsetup config --label %s %s", diskLabel, d.Path)
	l.Must(l.CheckKeys(t.Context(), []string{d.Path, l.Dir}))
	l.Source = nil // the key file
	l.Must(l.CheckKeys(t.Context(), []string{d.Path}))
	l.Must(os.Remove(l.keyFile(uuid)))

	for _, c := range []struct {
		source PassphraseSource
		why    string
	}{{nil, "its key is missing"}, {DerivedFrom(nil), "its key is missing"}, {DerivedFrom(recoverykey.DiskKeys{recoverykey.NewDiskKey()}), "the key does not open it"}} {
		l.Source = c.source
		l.refuses(d.Path, c.why)
		_, err := l.Check(t.Context(), Request{Paths: []string{d.Path}})
		for _, err := range []error{err, l.CheckKeys(t.Context(), []string{d.Path})} {
			l.Says(err, c.why)
			if err != nil && regexp.MustCompile("format|wipefs|erase").MatchString(err.Error()) {
				t.Errorf("an offer to destroy the disk: %v", err)
			}
		}
	}

	// One copy of the header is enough, even if the other one has the label of an unfinished disk.
	l.Sh("printf %s | dd of=%s bs=1 seek=24 conv=fsync status=none", unfinishedLabel, d.Path)
	if c, err := l.probe(t.Context(), d); err != nil || c != (deviceContent{uuid: uuid, encrypted: true}) {
		t.Errorf("with a torn header: %+v, %v", c, err)
	}
	l.Sh("dd if=/dev/zero of=%s bs=4096 count=1 conv=fsync status=none", d.Path)
	if !slices.Contains(l.UnusedEncryptedDisks(t.Context()), d.Path) {
		t.Error("the disk is not found without its first header")
	}
	_, err := l.plan(nil, d.Path) // cryptsetup restores the first copy
	l.Says(err, "is an encrypted disk")
	l.Source = DerivedFrom(labDiskKey)
	l.Must(l.CheckKeys(t.Context(), []string{d.Path}))

	l.Sh("printf x | cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 --key-file - %s", d.Path)
	l.refuses(d.Path, "has a signature (crypto_LUKS)")
}

// A device whose unfinished encryption was undone needs no --erase.
func TestWipeLeavesBlankDevice(t *testing.T) {
	l, d, _ := newLUKSLab(t)
	if l == nil {
		return
	}
	l.Must(wipe(d))
	if got := l.scan(d.Path); got.Formatted || got.UnknownData || got.Unusable != "" {
		t.Errorf("%+v", got)
	}
}

func TestInterruptedEncryption(t *testing.T) {
	l, d, uuid := newLUKSLab(t)
	if l == nil {
		return
	}
	dump := l.Sh("cryptsetup luksDump %s", d.Path)
	for _, want := range []string{"aes-xts-plain64", "512 [bytes]", "512 bits"} {
		l.Says(dump, want)
	}
	l.Says(l.Sh("stat -c %%a %s %s", l.keys, l.keyFile(uuid)), "700\n400\n")
	_, err := l.Check(t.Context(), Request{Paths: []string{d.Path}})
	l.Says(err, "add --format")

	// The next attempt needs no key of the first, and this one does not encrypt.
	l.Source = DerivedFrom(nil)
	dir := l.add(nil, d.Path).Disks[0].Dir
	if got := l.Sh("wipefs -i -O TYPE %s; ls -A %s", d.Path, l.keys); got != "xfs\n" {
		t.Errorf("signatures and keys: %q", got)
	}

	for path, why := range map[string]string{d.Path: "cannot be encrypted in place", dir: "on a disk that is not encrypted"} {
		_, err = l.Check(t.Context(), Request{Paths: []string{path}, Format: true, Encrypt: new(true)})
		l.Says(err, why)
	}

	// An encrypting cluster takes back a disk that it has had, but takes a new one in the clear only on request.
	p, err := l.Check(t.Context(), Request{Paths: []string{d.Path}, Format: true, ClusterEncrypts: true})
	l.Must(err)
	l.Says(p.Warnings, "is not encrypted, although")
	_, err = l.Check(t.Context(), Request{Paths: []string{dir}, ClusterEncrypts: true})
	l.Says(err, "add --encrypt=false")
	_, err = l.Check(t.Context(), Request{Paths: []string{dir}, ClusterEncrypts: true, Encrypt: new(false)})
	l.Must(err)
}

// TestCrypttab: only the line that release 0.4.0 has written for the disk is removed.
func TestCrypttab(t *testing.T) {
	h := Host{crypttab: t.TempDir() + "/crypttab"}
	uuid := newUUID()
	other := "# " + mappingName(uuid) + "\nroot UUID=1 none luks\n"
	line := "ashlar-" + uuid + " UUID=" + uuid + " /keys/" + uuid + " luks,discard,nofail\n"
	if err := os.WriteFile(h.crypttab, []byte(other+line), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := h.dropFromCrypttab(uuid); err != nil {
			t.Fatal(err)
		}
		if got, _ := os.ReadFile(h.crypttab); string(got) != other {
			t.Errorf("crypttab:\n%s", got)
		}
	}
}

// The UUID becomes the name of a file and of a mapping.
func TestLUKSHeaderWithInvalidUUID(t *testing.T) {
	valid := newUUID()
	for uuid, want := range map[string]string{valid: valid, "": "", "../x": "", valid + "\nx": "", strings.ToUpper("a" + valid[1:]): ""} {
		b := make([]byte, headerBytes)
		copy(b, "LUKS\xba\xbe\x00\x02")
		copy(b[24:], diskLabel)
		copy(b[168:], uuid)
		if got := parseLUKSHeader(b).uuid; got != want {
			t.Errorf("%q gives %q", uuid, got)
		}
	}
}
