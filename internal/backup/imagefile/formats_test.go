package imagefile

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// workshop is a directory with disk.raw, in which the real tools make images.
type workshop struct {
	t    *testing.T
	dir  string
	disk []byte
}

// newWorkshop makes a sparse disk with data at both ends, so that each truncation loses some.
func newWorkshop(t *testing.T) *workshop {
	t.Helper()
	testenv.Need(t, "qemu-img", "gzip", "xz", "zstd", "pzstd", "bzip2", "lz4", "tar", "zip", "unzip")
	w := &workshop{t, t.TempDir(), make([]byte, 2<<20+3*sector)}
	f, err := os.Create(w.path("disk.raw"))
	must(t, err)
	rng := rand.NewChaCha8([32]byte{1})
	for _, at := range []int{0, 1<<20 - 4096, len(w.disk) - 20_000} {
		_, _ = rng.Read(w.disk[at : at+20_000])
		_, err := f.WriteAt(w.disk[at:at+20_000], int64(at))
		must(t, err)
	}
	must(t, f.Close())
	return w
}

func (w *workshop) path(name string) string { return filepath.Join(w.dir, name) }

func (w *workshop) sh(script string) {
	w.t.Helper()
	c := exec.CommandContext(w.t.Context(), "sh", "-ec", `to() { f=$1 out=$2; shift 2; qemu-img convert -f raw -O $f "$@" disk.raw $out; }; `+script)
	c.Dir = w.dir
	if said, err := c.CombinedOutput(); err != nil {
		w.t.Fatalf("%s: %v: %s", script, err, said)
	}
}

func (w *workshop) bytes(name string) []byte {
	w.t.Helper()
	b, err := os.ReadFile(w.path(name))
	must(w.t, err)
	return b
}

func (w *workshop) write(name string, b []byte) string {
	w.t.Helper()
	must(w.t, os.WriteFile(w.path(name), b, 0o600))
	return w.path(name)
}

// gives requires the import to return the disk.
func (w *workshop) gives(o Options) {
	w.t.Helper()
	if got, _, err := read(w.t, o); err != nil || !bytes.Equal(got, w.disk) {
		w.t.Errorf("%s: %d bytes instead of the disk with %d: %v", o.From, len(got), len(w.disk), err)
	}
}

// refuses requires an error with a text, and returns the message.
func refuses(t *testing.T, o Options, want string) string {
	t.Helper()
	_, _, err := read(t, o)
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: %v, want %q", o.From, err, want)
	}
	return fmt.Sprint(err)
}

const makeOVA = `to vmdk d.vmdk -o subformat=streamOptimized; echo '<Envelope/>' >d.ovf; sha1sum --tag d.vmdk >d.mf; `

// images has the command that makes each image, as $F.
var images = map[string]string{
	"plain.qcow2":       "to qcow2 $F",
	"old.qcow2":         "to qcow2 $F -o compat=0.10,cluster_size=512",
	"deflate.qcow2":     "to qcow2 $F -c",
	"zstd.qcow2":        "to qcow2 $F -c -o compression_type=zstd",
	"subclusters.qcow2": "to qcow2 $F -o extended_l2=on",
	"allocated.qcow2":   "to qcow2 $F -o preallocation=metadata",
	"sparse.vmdk":       "to vmdk $F",
	"stream.vmdk":       "to vmdk $F -o subformat=streamOptimized",
	"dynamic.vhd":       "to vpc $F -o force_size=on",
	"fixed.vhd":         "to vpc $F -o force_size=on,subformat=fixed",
	"disk.vhdx":         "to vhdx $F -o block_size=1M",
	"dynamic.vdi":       "to vdi $F",
	"static.vdi":        "to vdi $F -o static=on",
	"disk.ova":          makeOVA + "tar --format=ustar -cf $F d.ovf d.vmdk d.mf",
	"gzipped.ova":       makeOVA + "gzip d.vmdk; tar --format=ustar -cf $F d.ovf d.mf d.vmdk.gz",
	"pieces.ova":        makeOVA + "split -n 3 -d -a 9 d.vmdk d.vmdk.; tar --format=ustar -cf $F d.ovf d.vmdk.0* d.mf",
	"gzip-pieces.ova":   makeOVA + "gzip d.vmdk; split -n 70 -d -a 9 d.vmdk.gz d.vmdk.gz.; tar --format=ustar -cf $F d.ovf d.mf d.vmdk.gz.0*",
	"disk.raw.gz":       "gzip -1 <disk.raw >$F",
	"padded.gz":         "(head -c 5000 disk.raw | gzip; tail -c +5001 disk.raw | gzip -1; head -c 700 /dev/zero) >$F",
	"disk.raw.xz":       "xz -0 --block-size=500000 <disk.raw >$F",
	"disk.raw.zst":      "zstd --long=28 <disk.raw >$F",
	"parallel.zst":      "pzstd -qc disk.raw >$F",
	"disk.raw.bz2":      "bzip2 -1 <disk.raw >$F",
	"disk.qcow2.xz":     "to qcow2 d; xz -0 <d >$F",
	"fixed.vhd.gz":      "to vpc d -o force_size=on,subformat=fixed; gzip -1 <d >$F",
	"oldgnu.tar.gz":     "tar --format=oldgnu -Sczf $F disk.raw",
	"pax.tar.zst":       "tar --format=pax -Sc disk.raw | zstd >$F",
	"v7.tar":            "mkdir out; cp disk.raw out/sda; echo hello >out/README; echo x >out/._sda.img; tar --format=v7 -cf $F out",
	"vagrant.box":       "to vmdk box.vmdk; echo {} >metadata.json; tar -czf $F metadata.json box.vmdk",
}

// TestFormats: each image gives the disk from a file, a URL and standard input. A truncated one gives an error, unless only bytes
// that the disk does not need are missing.
func TestFormats(t *testing.T) {
	testenv.Slow(t)
	for name, script := range images {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorkshop(t)
			w.sh("F=" + name + "; " + script)
			whole := w.bytes(name)
			sum := sha256.Sum256(whole)
			_, ending, _ := strings.Cut(name, ".")
			w.gives(Options{From: w.path(name), SHA256: sum[:]})
			w.gives(Options{From: "-", Format: ending, Stdin: bytes.NewReader(whole), SHA256: sum[:], VolumeSize: 1 << 30})
			if !testing.Short() { // TestSources and TestHTTPHeaders download images too
				server := httptest.NewServer(http.FileServer(http.Dir(w.dir)))
				defer server.Close()
				w.gives(Options{From: server.URL + "/" + name})
			}
			w.truncations(name, len(whole))
		})
	}
}

// truncations imports ever shorter parts of a file. Under -short it imports only two.
func (w *workshop) truncations(name string, length int) {
	w.t.Helper()
	refused := 0
	next := func(less int) int { return min(less*5+2, less+length/12) }
	if testing.Short() {
		next = func(less int) int { return less + length*2/3 }
	}
	for less := 1; length-less > 300; less = next(less) {
		must(w.t, os.Truncate(w.path(name), int64(length-less)))
		switch got, _, err := read(w.t, Options{From: w.path(name)}); {
		case err == nil && !bytes.Equal(got, w.disk):
			w.t.Fatalf("%d of %d bytes give a wrong disk", length-less, length)
		case err == nil:
		case strings.Contains(err.Error(), "truncated"), strings.Contains(err.Error(), "If the download is complete"):
			refused++
		default:
			w.t.Fatalf("%d of %d bytes: %v", length-less, length, err)
		}
	}
	if refused == 0 {
		w.t.Error("no part was refused")
	}
}

// TestVMDKFooter: VMware writes the offset of the grain directory into a footer, which qemu-img reads but never writes.
func TestVMDKFooter(t *testing.T) {
	w := newWorkshop(t)
	w.sh("to vmdk d.vmdk -o subformat=streamOptimized")
	b := w.bytes("d.vmdk")
	end := make([]byte, 3*sector)
	le.PutUint64(end, 1)
	le.PutUint32(end[12:], 3) // the marker of a footer
	copy(end[sector:], b[:sector])
	le.PutUint64(b[56:], vmdkDirectoryAtEnd)
	b = append(b, end...)
	w.gives(Options{From: w.write("d.vmdk", b)})
	w.truncations("d.vmdk", len(b))
}

// TestVHDSize: the size is that of the footer, also if the geometry is smaller, as with VirtualBox.
func TestVHDSize(t *testing.T) {
	w := newWorkshop(t)
	w.sh("to vpc d.vhd -o force_size=on")
	b := w.bytes("d.vhd")
	copy(b[28:], "vbox")
	copy(b[56:], "\x00\x3c\x04\x11") // 60 cylinders, 4 heads, 17 sectors
	clear(b[64:68])
	var sum uint32
	for _, c := range b[:sector] {
		sum += uint32(c)
	}
	be.PutUint32(b[64:], ^sum)
	w.gives(Options{From: w.write("d.vhd", b)})
}

// TestOtherFiles: an image that refers to another file is refused, also inside an archive, and with --format.
func TestOtherFiles(t *testing.T) {
	w := newWorkshop(t)
	w.sh(`qemu-img create -qf qcow2 -F raw -b $PWD/disk.raw backed.qcow2; tar -czf backed.tgz backed.qcow2
		to qcow2 data.qcow2 -o data_file=$PWD/data; to vmdk base.vmdk; qemu-img create -qf vmdk -F vmdk -b $PWD/base.vmdk child.vmdk
		to vmdk flat.vmdk -o subformat=monolithicFlat; to vmdk split.vmdk -o subformat=twoGbMaxExtentSparse
		to vpc d.vhd; to vdi d.vdi; to vhdx d.vhdx`)
	patched := func(name string, at int, text string) string {
		b := w.bytes(name)
		copy(b[at:], text)
		return w.write("patched-"+name, b)
	}
	for _, name := range []string{"backed.qcow2", "backed.tgz", "data.qcow2", "child.vmdk", "split-s001.vmdk"} {
		refuses(t, Options{From: w.path(name)}, "needs another file")
	}
	refuses(t, Options{From: w.path("flat.vmdk")}, "in other files")
	refuses(t, Options{From: w.path("flat.vmdk"), Format: "vmdk"}, "in other files")
	refuses(t, Options{From: patched("base.vmdk", 12, "\x00\x00\x00\x00\x00\x00\x00\x00")}, "needs another file")
	refuses(t, Options{From: patched("d.vhd", vhdTypeAt+3, "\x04")}, "needs its parent")
	refuses(t, Options{From: patched("d.vdi", 0x4c, "\x04")}, "needs its parent")
	refuses(t, Options{From: patched("d.vhdx", 3<<20+64<<10+4, "\x02")}, "needs its parent")
}

// TestRemedies: a format that is not supported is refused, and the command in the message leads to the disk.
func TestRemedies(t *testing.T) {
	command := regexp.MustCompile(`first \((.*FILE.*?)\)`)
	for name, script := range map[string]string{
		"d.zip": "zip -q $F disk.raw", "d.lz4": "lz4 <disk.raw >$F", "d.lzma": "xz -0 -F lzma <disk.raw >$F",
		"d.qed": "to qed $F", "d.hds": "to parallels $F", "d.qcow": "to qcow $F", "d.vmdk": "to vmdk $F -o subformat=twoGbMaxExtentSparse",
		"d.qcow2": "printf key >PASSWORD-FILE; to qcow2 $F --object secret,id=k,data=key -o encrypt.format=aes,encrypt.key-secret=k",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorkshop(t)
			w.sh("F=" + name + "; " + script + "; rm disk.raw")
			remedy := command.FindStringSubmatch(refuses(t, Options{From: w.path(name)}, " first ("))
			if remedy == nil {
				t.FailNow()
			}
			w.sh(regexp.MustCompile(`([ =])FILE`).ReplaceAllString(remedy[1], "${1}"+name) + "; mv disk.* result")
			w.gives(Options{From: w.path("result")})
		})
	}
}

func TestDamagedAndAmbiguous(t *testing.T) {
	w := newWorkshop(t)
	w.sh(`cp disk.raw second.img; tar -czf two.tgz disk.raw second.img; echo x >README; tar -cf none.tar README
		mkdir tree; cp disk.raw tree; cd tree; touch $(seq 70); cd ..; tar -cf tree.tar tree
		to qcow2 d.qcow2; gzip -1 <disk.raw >d.gz; cp d.gz deep; for i in 1 2 3 4 5 6; do gzip deep; mv deep.gz deep; done; mv deep deep.gz.gz.gz.gz.gz.gz.gz`)
	gz := w.bytes("d.gz")
	refcounts := w.bytes("d.qcow2")
	version := w.bytes("d.qcow2")
	gz[len(gz)-6] ^= 1
	clear(refcounts[be.Uint64(refcounts[be.Uint64(refcounts[48:]):]):][:64])
	version[7] = 9
	for _, size := range []uint64{0, 1 << 30} {
		for from, want := range map[string]string{
			w.path("two.tgz"): "more than one disk", w.path("none.tar"): "has no disk image", w.path("tree.tar"): "a file tree",
			w.path("deep.gz.gz.gz.gz.gz.gz.gz"): "layers", w.write("crc.gz", gz): "gzip data is damaged",
			w.write("refcounts.qcow2", refcounts): "qemu-img check", w.write("version.qcow2", version): "cannot convert",
			w.write("page", []byte("\ufeff\n <HTML>")): "a web page", w.write("error", []byte(`<?xml version="1.0"?><Error/>`)): "XML",
		} {
			refuses(t, Options{From: from, VolumeSize: size}, want)
		}
	}
	refuses(t, Options{From: w.path("d.qcow2"), Format: "vmdk"}, "pass --format qcow2")
	refuses(t, Options{From: w.path("disk.raw"), Format: "vdi"}, "is not a VDI image")
}

// TestRawStaysRaw: the content of a guest's disk never decides how it is read.
func TestRawStaysRaw(t *testing.T) {
	w := newWorkshop(t)
	w.sh("to qcow2 qcow2; gzip -1 <disk.raw >gzip; tar -Scf tar disk.raw; to vpc vhd -o subformat=fixed,force_size=on")
	for _, name := range []string{"qcow2", "gzip", "tar", "vhd"} {
		w.disk = w.bytes(name)
		w.sh("cp " + name + " v.raw; gzip -1f <v.raw >v.raw.gz; tar -czf v.tgz v.raw")
		for _, from := range []string{name, "v.raw", "v.raw.gz", "v.tgz"} {
			w.gives(Options{From: w.path(from), Format: formatRaw})
		}
		w.gives(Options{From: "-", Stdin: bytes.NewReader(w.disk), Format: formatRaw})
		refuses(t, Options{From: w.path("v.raw")}, "pass --format raw")
	}
}

func TestSHA256Mismatch(t *testing.T) {
	w := newWorkshop(t)
	w.sh("to qcow2 d.qcow2; tar -czf d.tgz disk.raw")
	for name, format := range map[string]string{"disk.raw": "", "d.qcow2": "qcow2", "d.tgz": "tgz"} {
		actual := fmt.Sprintf("%x", sha256.Sum256(w.bytes(name)))
		refuses(t, Options{From: w.path(name), SHA256: make([]byte, sha256.Size)}, actual)
		refuses(t, Options{From: "-", Format: format, Stdin: bytes.NewReader(w.bytes(name)), SHA256: make([]byte, sha256.Size), VolumeSize: 1 << 30}, actual)
	}
}

// TestTruncatedRaw: a partition table shows that a raw disk is incomplete.
func TestTruncatedRaw(t *testing.T) {
	for _, block := range []int{0, 512, 4096} {
		w := &workshop{t, t.TempDir(), make([]byte, 1<<20)}
		b := w.disk
		copy(b[510:], "\x55\xaa")
		b[450] = 0x83
		le.PutUint32(b[454:], 1024)
		le.PutUint32(b[458:], 1024)
		if block > 0 {
			b[450] = 0xee
			le.PutUint32(b[458:], 1<<32-1)
			copy(b[block:], "EFI PART")
			b[block+72], b[block+80], b[block+84], b[2*block] = 2, 128, 128, 1
			le.PutUint64(b[2*block+40:], uint64(len(b)/block-1))
		}
		w.gives(Options{From: w.write("whole", b)})
		im, err := Open(t.Context(), Options{From: w.path("whole")})
		must(t, err)
		im.Close()
		if im.BlockSize() != block {
			t.Errorf("block size %d, want %d", im.BlockSize(), block)
		}
		w.disk = b[:len(b)-sector]
		refuses(t, Options{From: w.write("cut", w.disk)}, "is truncated")
		refuses(t, Options{From: "-", Stdin: bytes.NewReader(w.disk)}, "is truncated")
		refuses(t, Options{From: w.path("cut"), Format: formatRaw}, "add --force")
		w.gives(Options{From: w.path("cut"), Force: true})
	}
}

func TestHTTPHeaders(t *testing.T) {
	w := newWorkshop(t)
	w.sh("gzip -1 <disk.raw >gz; zstd <gz >gz.zst; echo 'Please sign in' >page")
	server := httptest.NewServer(http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		to.Header().Set("Content-Encoding", r.FormValue("encoding"))
		to.Header().Set("Content-Type", "text/html") // the default of some servers
		_, _ = to.Write(w.bytes(r.FormValue("file")))
	}))
	defer server.Close()
	at := server.URL + "/disk.raw?file="
	sum := sha256.Sum256(w.bytes("gz"))
	w.gives(Options{From: at + "disk.raw"})
	w.gives(Options{From: at + "gz&encoding=gzip", Format: formatRaw, SHA256: sum[:]})
	w.gives(Options{From: at + "gz.zst&encoding=x-gzip,zstd"})
	refuses(t, Options{From: at + "gz&encoding=br"}, "Content-Encoding")
	refuses(t, Options{From: at + "page", Format: formatRaw}, "a web page")
}

func TestPasswordInURL(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	host := strings.TrimPrefix(server.URL, "http://")
	for from, want := range map[string]string{
		"http://anna:top#secret@" + host: "not a valid URL", "http://anna:top%secret@" + host: "not a valid URL",
		"http://anna:top/secret@" + host: "not a valid URL", "http://anna:top secret@" + host: "not a valid URL",
		server.URL + "#secret@" + host: "not a valid URL", server.URL + "/secret@" + host: "404",
		"http:/anna:secret@" + host: "no such file", "anna:secret@" + host: "no such file",
	} {
		if said := refuses(t, Options{From: from + "/disk.raw"}, want); strings.Contains(said, "secret") {
			t.Errorf("the password is shown: %s", said)
		}
	}
}

func TestSizeOfSource(t *testing.T) {
	im, err := Open(t.Context(), Options{From: "/dev/urandom", Format: formatRaw, Note: t.Logf})
	must(t, err)
	defer im.Close()
	if pieces, err := im.Next(4096); im.Size != -1 || len(pieces) != 1 {
		t.Errorf("a character device has the size %d, and gives %d pieces: %v", im.Size, len(pieces), err)
	}
	file := (&workshop{t: t, dir: t.TempDir()}).write("disk", bytes.Repeat([]byte{1}, 8192))
	im, err = Open(t.Context(), Options{From: file, Note: t.Logf})
	must(t, err)
	defer im.Close()
	must(t, os.Truncate(file, 0))
	if _, err := im.Next(4096); err == nil || errors.Is(err, io.EOF) {
		t.Errorf("a file that has shrunk: %v", err)
	}
}

func TestProgressAndTemporarySpace(t *testing.T) {
	w := newWorkshop(t)
	w.sh("to qcow2 d.qcow2; gzip -1k d.qcow2")
	var said strings.Builder
	sum := sha256.Sum256(w.bytes("d.qcow2.gz"))
	w.gives(Options{From: w.path("d.qcow2.gz"), SHA256: sum[:], Note: func(f string, args ...any) { fmt.Fprintf(&said, f+"\n", args...) }})
	if !regexp.MustCompile(`(?s)SHA-256.*\(100 %\).*saving.*\(100 %\).*converting.*100 %`).MatchString(said.String()) {
		t.Errorf("progress:\n%s", &said)
	}
	if err := writeError(os.WriteFile("/dev/full", []byte{1}, 0)); !strings.Contains(err.Error(), "not enough temporary space") {
		t.Error(err)
	}
	tool, err := exec.LookPath("qemu-img")
	must(t, err)
	must(t, os.Chmod(w.write("qemu-img", []byte("#!/bin/sh\nulimit -f 100\nexec "+tool+` "$@"`)), 0o700))
	t.Setenv("PATH", w.dir)
	refuses(t, Options{From: w.path("d.qcow2")}, "more free space does not help")
	if err := writeError(&os.PathError{Op: "truncate", Err: syscall.EFBIG}); !strings.Contains(err.Error(), "more free space does not help") {
		t.Error(err)
	}
	t.Setenv("TMPDIR", w.path("missing"))
	refuses(t, Options{From: w.path("d.qcow2.gz")}, "set TMPDIR")
}
