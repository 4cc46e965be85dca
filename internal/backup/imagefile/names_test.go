package imagefile

import (
	"bytes"
	"regexp"
	"testing"
)

// TestUnannouncedFormat: whatever is not named like its format is refused, and the options in the message lead to the disk
// inside it, or to its own bytes.
func TestUnannouncedFormat(t *testing.T) {
	advice := regexp.MustCompile(`inside it, pass --format (\S+)\. .* pass --format raw`)
	for kind, script := range map[string]string{
		"qcow2": "to qcow2 d", "vmdk": "to vmdk d", "vhdx": "to vhdx d -o block_size=1M", "gzip": "gzip -1 <disk.raw >d", "tar": "tar -Scf d disk.raw",
		"qcow2.xz": "to qcow2 q; xz -0 <q >d", "tar.zst": "tar -Sc disk.raw | zstd >d", "gz in tar": "gzip -1 <disk.raw >a.img; tar -cf d a.img",
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			w := newWorkshop(t)
			w.sh(script + "; cp d db.img; cp d db.raw; cp d db-flat.vmdk")
			for _, from := range []string{w.path("db.img"), w.path("db.raw"), w.path("db-flat.vmdk"), "-"} {
				as := func(format string) Options {
					return Options{From: from, Stdin: bytes.NewReader(w.bytes("d")), Format: format}
				}
				format := ""
				for range 3 {
					_, _, err := read(t, as(format))
					if err == nil {
						break
					}
					m := advice.FindStringSubmatch(err.Error())
					if m == nil {
						t.Fatal(err)
					}
					format = m[1]
				}
				if format == "" {
					t.Errorf("%s is not refused", from)
				}
				w.gives(as(format))
				(&workshop{t, w.dir, w.bytes("d")}).gives(as(formatRaw))
			}
		})
	}
}

// TestMisleadingName: a name announces only its own format.
func TestMisleadingName(t *testing.T) {
	w := newWorkshop(t)
	w.sh(`to qcow2 qcow2.vmdk; gzip -1 <qcow2.vmdk >gzip.qcow2; gzip -1 <disk.raw >raw.qcow2; tar -Scf tar.qcow2 disk.raw
		to vpc fixed.img -o subformat=fixed,force_size=on; cp disk.raw plain.qcow2`)
	w.gives(Options{From: w.path("gzip.qcow2")})
	w.gives(Options{From: w.path("plain.qcow2")})
	for _, name := range []string{"qcow2.vmdk", "raw.qcow2", "tar.qcow2", "fixed.img"} {
		refuses(t, Options{From: w.path(name)}, "--format raw")
	}
	refuses(t, Options{From: w.path("disk.raw"), Format: "gz.raw"}, "choose raw")

	// The guest of a fixed VHD has written an archive to its disk.
	w.sh("mv tar.qcow2 disk.raw; to vpc d.vhd -o subformat=fixed,force_size=on; gzip -1k d.vhd")
	w.disk = w.bytes("disk.raw")
	w.gives(Options{From: w.path("d.vhd")})
	w.gives(Options{From: w.path("d.vhd.gz")})
}

func TestNameOfRawImage(t *testing.T) {
	for name, refused := range map[string]bool{
		"x.qcow2": true, "X.VMDK": true, "x.vhd": true, "x.vhdx": true, "x.vdi": true, "x.raw.gz": true, "x.zst": true, "x.tgz": true, "x.ova": true, "x.zip": true,
		"x.raw": false, "x.img": false, "x": false, "-": false, "x.iso": false, "x-flat.vmdk": false, "old.qcow2/x": false, "x.qcow2.raw": false,
	} {
		if err := CheckRawName(name); (err != nil) != refused {
			t.Errorf("%s: %v", name, err)
		}
	}
}
