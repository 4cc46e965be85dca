//go:build e2e

package machines

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

const (
	kib       = 1 << 10
	sectorLen = 512
	// sampleDeviceLen is the size of the device that a sample describes. libblkid looks for ZFS on no smaller one.
	sampleDeviceLen = 64 << 20
)

// sample is the content of a device that libblkid recognizes: bytes at offsets, and zeros elsewhere. A negative offset counts from the end.
type sample map[int64]string

// signatureSamples has a sample of each type of libblkid, except XFS and those in typesWithoutSample. Most have only a magic number
// and the fields that libblkid checks. Where a type has several locations, the sample uses one that a guest can reach on a data disk.
var signatureSamples = map[string]sample{
	"linux_raid_member":             {-64 * kib: le32(0xa92b4efc)},
	"ddf_raid_member":               {-257 * sectorLen: be32(0xde11de11)},
	"isw_raid_member":               {-2 * sectorLen: "Intel Raid ISM Cfg Sig. "},
	"lsi_mega_raid_member":          {-sectorLen: "$XIDE$"},
	"via_raid_member":               {-sectorLen: "\x55\xaa", -sectorLen + 50: "\xff"},
	"silicon_medley_raid_member":    {-sectorLen + 0x60: le32(0x2f000000), -sectorLen + 0x13e: le16(0xd100)},
	"nvidia_raid_member":            {-2 * sectorLen: "NVIDIA"},
	"promise_fasttrack_raid_member": {-63 * sectorLen: "Promise Technology, Inc."},
	"hpt45x_raid_member":            {-11 * sectorLen: le32(0x5a7816f3)},
	"hpt37x_raid_member":            {4*kib + 544: le32(0x5a7816f0)},
	"adaptec_raid_member":           {-sectorLen: be32(0x37fc4d1e), -sectorLen + 256: "DPTM"},
	"jmicron_raid_member":           {-sectorLen: "JM"},

	"bcache":                    {4*kib + 8: le32(8), 4*kib + 24: "\xc6\x85\x73\xf6\x4e\x1a\x45\xca\x82\x65\xf5\x7f\x48\xba\x6d\x81"},
	"ceph_bluestore":            {0: "bluestore block device"},
	"drbd":                      {-4*kib + 60: be32(0x8374026b)},
	"drbdmanage_control_volume": {0: "$DRBDmgr=q\n" + strings.Repeat("a", 32) + "\n"},
	"drbdproxy_datalog":         {0: "DRBDdlh*"},
	"LVM2_member":               {sectorLen: "LABELONE" + le32(1), sectorLen + 24: "LVM2 001"},
	"LVM1_member":               {0: "HM" + le16(1)},
	"DM_snapshot_cow":           {0: "SnAp"},
	"DM_verity_hash":            {0: "verity\x00\x00" + le32(1)},
	"DM_integrity":              {0: "integrt\x00\x01"},
	"crypto_LUKS":               {4 << 20: "SKUL\xba\xbe\x00\x02"},
	"VMFS_volume_member":        {1 << 20: le32(0xc001d00d)},
	"ubi":                       {0: "UBI#"},
	"vdo":                       {0: "dmvdo001"},
	"stratis":                   stratisSample(),
	"BitLocker":                 {0: "\xeb\x52\x90-FVE-FS-"},

	"vfat":             {11: le16(512) + "\x01" + le16(1) + "\x02" + le16(16) + le16(2880) + "\xf8" + le16(9), 0x36: "FAT12   "},
	"swsuspend":        {4*kib - 10: "S1SUSPEND"},
	"swap":             {4*kib - 10: "SWAP-SPACE"},
	"xfs_external_log": {0: be32(0xfeedbabe) + be32(1) + be32(2) + be32(512), 300: be32(1)},
	"exfs":             {0: "EXFS" + be32(4096), 12: be32(64), 80: be32(1) + be32(64) + be32(1), 102: "\x02\x00\x02\x00", 120: "\x0c\x09\x09\x03"},
	"ext4dev":          {0x438: le16(0xef53), 0x460: le32(0x40), 0x560: le32(4)},
	"ext4":             {0x438: le16(0xef53), 0x460: le32(0x40)},
	"ext3":             {0x438: le16(0xef53), 0x45c: le32(4)},
	"ext2":             {0x438: le16(0xef53)},
	"jbd":              {0x438: le16(0xef53), 0x460: le32(8)},
	"reiserfs":         {64*kib + 12: le32(18), 64*kib + 44: le16(4096), 64*kib + 52: "ReIsEr2Fs"},
	"reiser4":          {64 * kib: "ReIsEr4"},
	"jfs":              {32 * kib: "JFS1", 32*kib + 16: le32(4096) + le16(12) + le16(3) + le32(512) + le16(9)},
	"udf":              {32*kib + 1: "NSR02", 256 * sectorLen: le16(2), 256*sectorLen + 12: le32(256)},
	"iso9660":          {32 * kib: "\x01CD001"},
	"zfs_member":       {440 * kib: zfsMagic, 441 * kib: zfsMagic, 442 * kib: zfsMagic, 443 * kib: zfsMagic},
	"hfsplus":          {kib: "H+", kib + 40: be32(4096)},
	"hfs":              {kib: "BD", kib + 20: be32(512)},
	"ufs":              {256*kib + 1372: le32(0x19540119)},
	"hpfs":             {8 * kib: le32(0xf995e849), 8*kib + sectorLen: le32(0xf9911849)},
	"sysv":             {sectorLen + 504: le32(0xfd187e20)},
	"xenix":            {2 * kib: "\x2b\x55\x44"},
	"ntfs":             {3: "NTFS    " + le16(512) + "\x08", 40: le32(1024), 48: le32(1), 64: "\x01", 4 * kib: "FILE", 16 * kib: "FILE"},
	"ReFS":             {3: "ReFS"},
	"cramfs":           {0: le32(0x28cd3d45)},
	"romfs":            {0: "-rom1fs-"},
	"minix":            {kib: le16(32) + le16(100) + le16(1) + le16(1) + le16(10), kib + 16: le16(0x137f) + le16(1)},
	"gfs":              {64 * kib: be32(0x01161970), 64*kib + 24: be32(1309) + be32(1401)},
	"gfs2":             {64 * kib: be32(0x01161970), 64*kib + 24: be32(1801) + be32(1900)},
	"ocfs":             {8 * kib: "OracleCFS"},
	"ocfs2":            {8 * kib: "OCFSV2"},
	"oracleasm":        {32: "ORCLDISK"},
	"vxfs":             {kib: le32(0xa501fcf5)},
	"squashfs":         {0: "hsqs", 28: le16(4)},
	"squashfs3":        {0: "hsqs", 28: le16(3)},
	"nss":              {4 * kib: "SPB5"},
	"btrfs":            {64*kib + 64: "_BHRfS_M"},
	"ubifs":            {0: le32(0x06101831)},
	"bfs":              {0: le32(0x1badface)},
	"VMFS":             {2 << 20: le32(0x2fabf15e)},
	"befs": {
		32: "1SFBEGIB" + le32(1024) + le32(10), 68: le32(0xdd121031), 112: le32(0x15b6830e) + le32(0) + le16(1) + le16(1),
		kib: le32(0x3bbe0ad9),
	},
	"nilfs2": {kib + 6: le16(0x3434) + le16(1024)},
	"exfat":  {3: "EXFAT   ", 88: le32(8), 96: le32(2), 108: "\x09"},
	"f2fs":   {kib: le32(0xf2f52010)},
	"mpool":  {0: "mpoolDev"},
	"apfs":   {24: le16(1), 32: "NXSB" + le32(4096)},
	"zonefs": {0: "SFOZ"},
	"erofs":  {kib: le32(0xe0f5e1e2)},

	"aix":    {0: "\xc9\xc2\xd4\xc1"},
	"sgi":    {0: be32(0x0be5a941), 504: be32(1<<32 - 0x0be5a941)},
	"sun":    {508: "\xda\xbe\xda\xbe"},
	"dos":    {510: "\x55\xaa"},
	"gpt":    gptSample(),
	"PMBR":   {450: "\xee", 510: "\x55\xaa"},
	"mac":    {0: "ER\x02\x00", sectorLen: "PM"},
	"ultrix": {16*kib - 72: le32(0x032957) + le32(1)},
	"atari":  {0x1c2: be32(100) + "\x01GEM" + be32(2) + be32(10)},
}

// typesWithoutSample gives the reason for each type of libblkid that has no sample.
var typesWithoutSample = map[string]string{
	"bsd":      nestedTable,
	"unixware": nestedTable,
	"solaris":  nestedTable,
}

const (
	nestedTable = "this table is inside a partition of a DOS table, and a data disk has none"
	zfsMagic    = "\x0c\xb1\xba\x00\x00\x00\x00\x00"
)

func le16(n uint16) string { return string(binary.LittleEndian.AppendUint16(nil, n)) }
func le32(n uint32) string { return string(binary.LittleEndian.AppendUint32(nil, n)) }
func le64(n uint64) string { return string(binary.LittleEndian.AppendUint64(nil, n)) }
func be32(n uint32) string { return string(binary.BigEndian.AppendUint32(nil, n)) }

func stratisSample() sample {
	header := make([]byte, sectorLen-4)
	copy(header, "!Stra0tis\x86\xff\x02^\x41rh")
	return sample{sectorLen: le32(crc32.Checksum(header, crc32.MakeTable(crc32.Castagnoli))) + string(header)}
}

// gptSample returns a table without partitions.
func gptSample() sample {
	const headerLen, entries, entryLen, lastSector = 92, 128, 128, sampleDeviceLen/sectorLen - 1
	header := func(checksum uint32) string {
		return "EFI PART" + le32(1<<16) + le32(headerLen) + le32(checksum) + le32(0) +
			le64(1) + le64(lastSector) + le64(34) + le64(lastSector-33) + "a disk's own ID." +
			le64(2) + le32(entries) + le32(entryLen) + le32(crc32.ChecksumIEEE(make([]byte, entries*entryLen)))
	}
	return sample{450: "\xee", 510: "\x55\xaa", sectorLen: header(crc32.ChecksumIEEE([]byte(header(0))))}
}

// writeTo writes the sample into a file or device, whose other bytes stay.
func (s sample) writeTo(t *testing.T, path string) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	e2e.Must(t, err)
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	e2e.Must(t, err)
	for offset, text := range s {
		_, err = f.WriteAt([]byte(text), (size+offset)%size)
		e2e.Must(t, err)
	}
	e2e.Must(t, f.Sync())
}

// start returns the lowest offset of the sample.
func (s sample) start() int64 { return slices.Min(slices.Collect(maps.Keys(s))) }

// outputWords returns the words that a program prints.
func outputWords(t *testing.T, args ...string) []string {
	t.Helper()
	out, err := exec.Command(args[0], args[1:]...).Output()
	if err != nil {
		t.Fatalf("%v: %v", args, err)
	}
	return strings.Fields(string(out))
}

// signaturesOn returns the types that libblkid finds in a file or device.
func signaturesOn(t *testing.T, path string) []string {
	t.Helper()
	return slices.Compact(outputWords(t, "wipefs", "--no-act", "--noheadings", "--output", "TYPE", path))
}

// checkSamples fails the test unless the installed libblkid recognizes a sample of each of its types.
func checkSamples(t *testing.T, samples map[string]sample) {
	t.Helper()
	dir := t.TempDir()
	for _, name := range slices.Concat(outputWords(t, "blkid", "--list-filesystems"), outputWords(t, "partx", "--list-types")) {
		if typesWithoutSample[name] != "" {
			continue
		}
		if samples[name] == nil {
			t.Errorf("libblkid knows the type %s: add it to signatureSamples or typesWithoutSample", name)
			continue
		}
		image := filepath.Join(dir, name)
		system(t, "truncate", "-s", strconv.Itoa(sampleDeviceLen), image)
		samples[name].writeTo(t, image)
		found := signaturesOn(t, image)
		if !slices.Contains(found, name) {
			t.Errorf("in the sample of %s, libblkid finds %q", name, found)
		}
	}
}
