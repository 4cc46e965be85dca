package imagefile

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
)

// notes imports a file, and returns what the import has said.
func (w *workshop) notes(o Options) string {
	w.t.Helper()
	var said strings.Builder
	o.Note = func(f string, args ...any) { fmt.Fprintf(&said, f+"\n", args...) }
	w.gives(o)
	return said.String()
}

func (w *workshop) says(o Options, want string) {
	w.t.Helper()
	if said := w.notes(o); !strings.Contains(said, want) {
		w.t.Errorf("%s: the notes lack %q:\n%s", o.From, want, said)
	}
}

// TestManifest: one changed byte is noticed with each algorithm, wherever the manifest is and whatever it lists.
func TestManifest(t *testing.T) {
	w := newWorkshop(t)
	w.sh("echo '<Envelope/>' >d.ovf; split -n 3 -d -a 9 disk.raw disk.raw.")
	for _, bits := range []int{1, 256, 512} {
		for _, c := range []struct{ listed, members string }{
			{"disk.raw", "d.ovf d.mf disk.raw"},
			{"disk.raw", "d.ovf disk.raw d.mf"},
			{"disk.raw.0*", "d.ovf d.mf disk.raw.0*"},
			{"disk.raw.0*", "disk.raw.0* d.mf d.ovf"},
			{"disk.raw", "d.ovf disk.raw.0* d.mf"},
		} {
			w.sh(fmt.Sprintf("sha%dsum --tag d.ovf %s >d.mf; tar -cf d.ova %s", bits, c.listed, c.members))
			w.says(Options{From: w.path("d.ova")}, "matches the manifest")
			b := w.bytes("d.ova")
			b[len(b)/2] ^= 1
			want := fmt.Sprintf("is damaged or was changed: its SHA-%d is", bits)
			refuses(t, Options{From: w.write("d.ova", b)}, want)
			refuses(t, Options{From: "-", Format: "ova", Stdin: bytes.NewReader(b), VolumeSize: 1 << 30}, want)
		}
	}
}

func TestFormsOfManifest(t *testing.T) {
	w := newWorkshop(t)
	w.sh("mkdir vm; mv disk.raw 'vm/my disk (1).raw'")
	pack := func(manifest string) Options {
		w.write("d.mf", []byte(manifest))
		w.sh("tar -cf d.ova ./vm d.mf")
		return Options{From: w.path("d.ova")}
	}
	for _, form := range []string{
		"SHA256(my disk (1).raw)= %x\n", "\ufeffSHA256 (my disk (1).raw) = %X\r\n", "# a comment\rsha256(./vm/My%%20Disk%%20(1).raw)=%x",
		"SHA2-256(my disk (1).raw)= %x \n\n", "%x *my disk (1).raw\n",
	} {
		w.says(pack(fmt.Sprintf(form, sha256.Sum256(w.disk))), "matches the manifest")
		refuses(t, pack(fmt.Sprintf(form, sha256.Sum256(nil))), "is damaged")
	}
	sum := fmt.Sprintf("%x", sha256.Sum256(nil))
	for _, useless := range []string{"", "SHA256(other.raw)= " + sum, "SHA3-256(my disk (1).raw)= " + sum, "SHA256(my disk (1).raw)= " + sum[:40]} {
		w.says(pack(useless), "so the disk was not verified")
	}
	pack("SHA256(my disk (1).raw)= " + sum)
	w.says(Options{From: w.write("d.tar", w.bytes("d.ova"))}, "was not compared with the manifest")
}

func TestMissingLastPiece(t *testing.T) {
	w := newWorkshop(t)
	description := `<Envelope><References><File ovf:href="disk.raw" ovf:size="%d" ovf:chunkSize="1048576"/></References></Envelope>`
	w.write("d.ovf", fmt.Appendf(nil, description, len(w.disk)))
	w.write("wrong.ovf", fmt.Appendf(nil, description, 2*len(w.disk)))
	w.sh(`split -b 1M -d -a 9 disk.raw disk.raw.; sha1sum --tag disk.raw.0* >d.mf
		tar -cf whole.ova d.ovf disk.raw.0*; tar -cf wrong.ova wrong.ovf disk.raw.0*; rm disk.raw.000000002
		tar -cf described.ova d.ovf disk.raw.0*; tar -cf listed.ova disk.raw.0* d.mf`)
	w.gives(Options{From: w.path("whole.ova")})
	w.gives(Options{From: w.path("wrong.ova")})
	for _, size := range []uint64{0, 1 << 30} {
		refuses(t, Options{From: w.path("described.ova"), VolumeSize: size}, "have 2097152 bytes, but its description says 2098688")
		refuses(t, Options{From: w.path("listed.ova"), VolumeSize: size}, "lists piece 2")
	}
}
