package imagefile

import (
	"bytes"
	"hash/crc32"
	"regexp"
	"strings"
	"testing"
)

// makePieces splits the VMDK of makeOVA into d.vmdk.000000000 to d.vmdk.000000002.
const makePieces = makeOVA + "split -n 3 -d -a 9 d.vmdk d.vmdk.; rm d.vmdk; P=d.vmdk.00000000; "

func TestPieces(t *testing.T) {
	w := newWorkshop(t)
	w.sh(makePieces + `split -b 1M -d -a 9 disk.raw cd.iso.; split -b 1M -d -a 9 disk.raw e.img.; echo x | tee ._${P}0 ._${P}1 >._cd.iso.000000000
		tar -cf mac.ova d.ovf cd.iso.000000000 ._cd.iso.000000000 cd.iso.00000000[12] ._${P}0 ${P}0 ._${P}1 ${P}1 ${P}2 d.mf
		tar -czf raw.tgz e.img.0*
		tar -cf first.ova ${P}1 ${P}2; tar -cf middle.ova ${P}0 ${P}2; tar -cf last.ova ${P}0; tar -cf again.ova ${P}0 ${P}1 ${P}2 --hard-dereference ${P}1
		tar -cf two.ova $P? e.img.0*; tar -cf mixed.ova disk.raw $P?; tar -cf unordered.ova ${P}0 ${P}2 ${P}1`)
	for _, size := range []uint64{0, 1 << 30} {
		w.gives(Options{From: w.path("mac.ova"), VolumeSize: size})
		w.gives(Options{From: w.path("raw.tgz"), VolumeSize: size})
		for name, want := range map[string]string{
			"first.ova": "where piece 0 belongs", "middle.ova": "where piece 1 belongs", "last.ova": "truncated", "again.ova": "where piece 3 belongs",
			"two.ova": "more than one disk", "mixed.ova": "join the pieces",
		} {
			refuses(t, Options{From: w.path(name), VolumeSize: size}, want)
		}
	}
	for _, name := range []string{"unordered.ova", "two.ova"} {
		commands := regexp.MustCompile(`\((tar -xf FILE)\).*\((cat .*?)\)`).FindStringSubmatch(refuses(t, Options{From: w.path(name)}, "join"))
		if commands == nil {
			t.FailNow()
		}
		w.sh("rm -f d.vmdk*; " + strings.NewReplacer("FILE", name, "DISK", "d.vmdk").Replace(commands[1]+"; "+commands[2]))
		w.gives(Options{From: w.path("d.vmdk")})
	}
}

// TestXVA: the first block of a disk is not taken for the disk, whatever it looks like.
func TestXVA(t *testing.T) {
	w := newWorkshop(t)
	w.sh(`echo '<value/>' >ova.xml; mkdir Ref:7; head -c 1M disk.raw >Ref:7/00000000; echo 0 >Ref:7/00000000.xxhash
		tar -cf one.xva ova.xml Ref:7/*; cp Ref:7/00000000 Ref:7/00000002; tar -czf vm.xva ova.xml ./Ref:7`)
	refuses(t, Options{From: w.path("one.xva")}, "xe vdi-export")
	refuses(t, Options{From: w.path("vm.xva")}, "xe vdi-export")
}

// The places at which qemu-img writes the tables of a VHDX image.
const testBATAt, testMetadataAt = 2 << 20, 3 << 20

// vhdxItem returns the rest of an image from a metadata item on.
func vhdxItem(image []byte, guid string) []byte {
	metadata := image[testMetadataAt:]
	entry := metadata[bytes.Index(metadata, []byte(guid)):]
	return metadata[le.Uint32(entry[16:]):]
}

// largeSectorVHDX returns an image with sectors of 4096 bytes. In the first 4 GiB, the block table does not depend on that size.
func (w *workshop) largeSectorVHDX() []byte {
	w.disk = append(w.disk, make([]byte, 5*sector)...)
	w.write("disk.raw", w.disk)
	w.sh("to vhdx d.vhdx -o block_size=1M")
	image := w.bytes("d.vhdx")
	le.PutUint32(vhdxItem(image, vhdxSectorSize), vhdxLargeSector)
	return image
}

func TestVHDXLargeSectors(t *testing.T) {
	w := newWorkshop(t)
	image := w.largeSectorVHDX()
	w.gives(Options{From: w.write("d.vhdx", image)})
	w.gives(Options{From: "-", Format: "vhdx", Stdin: bytes.NewReader(image)})
	w.truncations("d.vhdx", len(image))

	setLog := func(b []byte, at int) {
		h := b[at:][:vhdxHeaderBytes]
		h[48] = 1
		le.PutUint64(h[8:], 1<<62)
		clear(h[4:8])
		le.PutUint32(h[4:], crc32.Checksum(h, crc32.MakeTable(crc32.Castagnoli)))
	}
	for _, c := range []struct {
		change func(b []byte)
		want   string
	}{
		{func(b []byte) { setLog(b, vhdxHeaderAt) }, "not closed cleanly"},
		{func(b []byte) { setLog(b, 2*vhdxHeaderAt) }, "not closed cleanly"},
		{func(b []byte) { clear(b[vhdxHeaderAt:vhdxRegionTableAt]) }, "invalid header"},
		{func(b []byte) { b[vhdxRegionTableAt+5000] = 1 }, "region table"},
		{func(b []byte) { b[testBATAt] |= vhdxStateMask }, "invalid state"},
		{func(b []byte) { le.PutUint64(vhdxItem(b, vhdxDiskSize), 1<<40) }, "too short"},
		{func(b []byte) { le.PutUint64(vhdxItem(b, vhdxDiskSize), 1<<20+sector) }, "invalid size"},
		{func(b []byte) { le.PutUint32(vhdxItem(b, vhdxSectorSize), 0) }, "metadata"},
		{func(b []byte) { vhdxItem(b, vhdxFileParameters)[4] |= vhdxHasParent }, "needs its parent"},
	} {
		changed := bytes.Clone(image)
		c.change(changed)
		refuses(t, Options{From: w.write("changed.vhdx", changed)}, c.want)
	}
}

// TestVHDXBeyondFirstBitmap: with large sectors, the entry of a sector bitmap follows each 32 GiB instead of each 4 GiB.
func TestVHDXBeyondFirstBitmap(t *testing.T) {
	const blocks = 32 << 10
	w := newWorkshop(t)
	image := w.largeSectorVHDX()
	le.PutUint64(vhdxItem(image, vhdxDiskSize), (blocks+1)<<20)
	table := image[testBATAt:]
	first := le.Uint64(table)
	clear(table[:3*8])
	le.PutUint64(table[5000*8:], first)
	le.PutUint64(table[(blocks+1)*8:], first)
	im, err := Open(t.Context(), Options{From: w.write("d.vhdx", image), Note: t.Logf})
	must(t, err)
	defer im.Close()
	if im.BlockSize() != vhdxLargeSector || im.Size != (blocks+1)<<20 {
		t.Errorf("%d bytes in blocks of %d", im.Size, im.BlockSize())
	}
	got := make([]byte, 1<<20)
	for _, block := range []int64{5000, blocks} {
		_, err := im.file.ReadAt(got, block<<20)
		if err != nil || !bytes.Equal(got, w.disk[:1<<20]) {
			t.Errorf("block %d is wrong: %v", block, err)
		}
	}
}
