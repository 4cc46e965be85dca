//go:build e2e

package machines

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

const (
	// xfsHeadLen is the start of a data disk that holds only XFS's own metadata. The first segment of the raft log follows.
	xfsHeadLen = 96 * kib
	// diskTailLen covers the samples at the end of a device.
	diskTailLen = 132 * kib
	// aimedWriteLen is small enough for the raft log to store the data itself.
	aimedWriteLen = 56 * kib
	// logAlign is the alignment of the raft log's records.
	logAlign = 8
)

// TestGuestSignatures: a guest stores the signatures of everything that libblkid knows, and images of ashlar's own disks. All machines
// come back from a power cut with their disks and all data.
//
// libblkid looks at three parts of a data disk:
//   - The first 96 KiB are XFS's metadata, which no guest reaches.
//   - The raft log follows. The guest aims its writes at each signature that belongs there.
//   - The end gets data only after a long use, and only in a file system that fills its device, as those of earlier releases do. The
//     test puts those signatures into the free space there, as deleted data would leave them.
func TestGuestSignatures(t *testing.T) {
	testenv.Need(t, "wipefs", "blkid", "partx", "cryptsetup", "xfs_growfs")
	s := newSite(t)
	machines, devices := s.threeWithShortLogs()
	var images []string
	for _, m := range machines {
		m.run("xfs_growfs " + disk2) // to the end of the device
		images = append(images, filepath.Join(s.dir, "DISK-"+m.name+".img"))
	}
	samples := maps.Clone(signatureSamples)
	samples["xfs"] = sample{0: string(readAt(t, images[0], 0, xfsHeadLen))} // with the UUID of a disk that is in use
	checkSamples(t, samples)
	samples["an encrypted disk"] = encryptedDiskSample(t)

	aimed := newGuestVolume(machines[0], "aimed")
	inLog := samplesStartingIn(xfsHeadLen, sampleDeviceLen)
	for _, name := range inLog {
		aimed.aim(samples[name], images)
	}
	filled := newGuestVolume(machines[0], "filled")
	for i, name := range slices.Sorted(maps.Keys(samples)) {
		filled.store(samples[name], int64(i)*sampleDeviceLen)
	}
	h := machines[0].withVolume()

	// restart boots the machines, whose disks must also have the given signatures.
	restart := func(atEnd [3][]string) {
		t.Helper()
		for i, device := range devices {
			system(t, "blockdev", "--flushbufs", device) // a real machine loses its page cache too
			found := signaturesOn(t, device)
			t.Logf("the disk of %s has %q", machines[i].name, found)
			for _, name := range slices.Concat([]string{"xfs"}, inLog, atEnd[i]) {
				if !slices.Contains(found, name) {
					t.Fatalf("libblkid does not find %s on the disk of %s", name, machines[i].name)
				}
			}
		}
		for _, m := range machines {
			m.boot()
		}
		for _, m := range machines {
			m.retry("mountpoint " + disk2)
		}
		machines[0].awaitDisks(disksWithShortLogs)
		aimed.verify()
		filled.verify()
		h.start()
		h.verify("a power cut")
		h.stop()
	}
	cutPower(machines[:]...)
	restart([3][]string{})

	for _, image := range images {
		if !isZero(readAt(t, image, -diskTailLen, diskTailLen)) {
			t.Fatalf("the end of %s is in use", image)
		}
	}
	for remaining := samplesStartingIn(-diskTailLen, 0); len(remaining) > 0; {
		cutPower(machines[:]...)
		var atEnd [3][]string
		for i, device := range devices {
			atEnd[i], remaining = replaceTail(t, device, remaining)
		}
		restart(atEnd)
	}
}

const disksWithShortLogs = "m1:/srv/d1 m2:/srv/d1 m3:/srv/d1 m1:" + disk2 + " m2:" + disk2 + " m3:" + disk2

// threeWithShortLogs is like threeWithDevices, but the default pool starts with three replicas. A pool that grows from one replica
// would use up the start of the raft logs.
func (s *site) threeWithShortLogs() (machines [3]*machine, devices [3]string) {
	s.t.Helper()
	for i := range machines {
		machines[i] = s.add(fmt.Sprint("m", i+1))
		line := "ashlar setup --disk /srv/d1 --pool other"
		if i > 0 {
			line += " --join " + strings.TrimSpace(machines[0].run("ashlar machine token"))
		}
		machines[i].run(line)
	}
	machines[0].run("ashlar pool create default --replicas 3")
	for i, m := range machines {
		devices[i] = m.blankDrive("DISK-" + m.name)
		m.run("ashlar disk add --format --pool default " + devices[i])
	}
	// A pool without volumes is healthy before it has copysets.
	machines[0].retry("ashlar volume create first --size 16MiB")
	eventually(s.t, "the same number of copysets on all disks", func() error {
		var disks []struct{ Copysets int }
		machines[0].runJSON("ashlar chunkserver list", &disks)
		for _, d := range disks {
			if d.Copysets == 0 || d.Copysets != disks[0].Copysets {
				return fmt.Errorf("the disks have %v", disks)
			}
		}
		return nil
	})
	machines[0].awaitDisks(disksWithShortLogs)
	return machines, devices
}

// samplesStartingIn returns the types whose samples start in a range of offsets, in the order of these.
func samplesStartingIn(from, to int64) []string {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(signatureSamples)), func(name string) bool {
		start := signatureSamples[name].start()
		return start < from || start >= to
	})
	slices.SortStableFunc(names, func(a, b string) int { return int(signatureSamples[a].start() - signatureSamples[b].start()) })
	return names
}

// replaceTail writes as many of the samples to the end of a device as fit without sharing a sector.
func replaceTail(t *testing.T, device string, names []string) (written, remaining []string) {
	t.Helper()
	sample{-diskTailLen: string(make([]byte, diskTailLen))}.writeTo(t, device)
	used := map[int64]bool{}
	for _, name := range names {
		sector := signatureSamples[name].start() &^ (sectorLen - 1)
		if used[sector] {
			remaining = append(remaining, name)
			continue
		}
		used[sector] = true
		signatureSamples[name].writeTo(t, device)
		written = append(written, name)
	}
	return written, remaining
}

// encryptedDiskSample returns both LUKS headers of a disk like those that ashlar encrypts.
func encryptedDiskSample(t *testing.T) sample {
	t.Helper()
	image, key := filepath.Join(t.TempDir(), "luks"), filepath.Join(t.TempDir(), "key")
	e2e.Must(t, os.WriteFile(key, []byte("the guest's passphrase"), 0o600))
	system(t, "truncate", "-s", strconv.Itoa(sampleDeviceLen), image)
	system(t, "cryptsetup", "luksFormat", "--batch-mode", "--disable-locks", "--type=luks2", "--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000",
		"--label=ashlar", "--key-file="+key, image)
	return sample{0: string(readAt(t, image, 0, 32*kib))}
}

// readAt reads from a file. A negative offset counts from its end.
func readAt(t *testing.T, path string, offset int64, length int) []byte {
	t.Helper()
	f, err := os.Open(path)
	e2e.Must(t, err)
	defer f.Close()
	info, err := f.Stat()
	e2e.Must(t, err)
	data := make([]byte, length)
	_, err = f.ReadAt(data, (info.Size()+offset)%info.Size())
	e2e.Must(t, err)
	return data
}

func isZero(data []byte) bool { return len(bytes.Trim(data, "\x00")) == 0 }

// guestVolume is a volume that remembers what was written to it.
type guestVolume struct {
	t      *testing.T
	client *load.Client
	// written has the data of the writes by their offsets. They do not overlap.
	written map[int64][]byte
	// end is the offset after the last write.
	end int64
}

func newGuestVolume(m *machine, name string) *guestVolume {
	m.t.Helper()
	const guest = "iqn.2026-11.dev.ashlar.test:guest"
	m.run("ashlar volume create " + name + " --size 8GiB")
	var binding struct{ Target string }
	m.runJSON("ashlar volume bind "+name+" --no-chap --to "+guest, &binding)
	client := load.NewClient(initiator.Config{Target: binding.Target, Name: guest}, m.address+":3260")
	m.t.Cleanup(client.Close)
	return &guestVolume{t: m.t, client: client, written: map[int64][]byte{}}
}

// transfer reads or writes with (*initiator.Session).Read or Write, and retries while the target asks for that.
func (v *guestVolume) transfer(do func(*initiator.Session, context.Context, uint64, int, []byte) error, offset int64, data []byte) {
	v.t.Helper()
	ctx, cancel := context.WithTimeout(v.t.Context(), hangGuard)
	defer cancel()
	session, err := v.client.Session(ctx)
	e2e.Must(v.t, err)
	blockLen := v.client.LogicalBlock()
	eventually(v.t, "a command of the guest", func() error {
		err = do(session, ctx, uint64(offset)/uint64(blockLen), blockLen, data)
		if initiator.Retryable(err) {
			return err
		}
		return nil
	})
	e2e.Must(v.t, err)
}

func (v *guestVolume) write(offset int64, data []byte) {
	v.t.Helper()
	v.transfer((*initiator.Session).Write, offset, data)
	v.written[offset] = data
	v.end = offset + int64(len(data))
}

// verify reads everything that was written, in a new session.
func (v *guestVolume) verify() {
	v.t.Helper()
	v.client.Close()
	for offset, want := range v.written {
		got := make([]byte, len(want))
		v.transfer((*initiator.Session).Read, offset, got)
		if !bytes.Equal(got, want) {
			v.t.Fatalf("wrong data at offset %d", offset)
		}
	}
}

// store writes the image of a sample's device at an offset, without its blocks of zeros.
func (v *guestVolume) store(s sample, base int64) {
	v.t.Helper()
	blocks := map[int64][]byte{}
	for offset, text := range s {
		for i, b := range []byte(text) {
			at := (sampleDeviceLen+offset)%sampleDeviceLen + int64(i)
			start := at &^ (load.BlockLen - 1)
			if blocks[start] == nil {
				blocks[start] = make([]byte, load.BlockLen)
			}
			blocks[start][at-start] = b
		}
	}
	for start, block := range blocks {
		v.write(base+start, block)
	}
}

// aim makes a sample that repeats one short magic number land at its offset on all disks, whose raft logs must not have reached it.
// It writes that number until all logs have passed the offset. No write ends near the offset, because the log's headers would be there.
func (v *guestVolume) aim(s sample, images []string) {
	v.t.Helper()
	const (
		// A write has a checksum of 4 bytes for each block, so the data of an even number of blocks always has the same alignment.
		step = 2 * load.BlockLen
		// Headers and other records can come between two writes. The pieces of a sample follow its first.
		marginBefore, marginAfter = 12 * kib, 4 * kib
	)
	target := s.start()
	positions := v.writeToLogs(make([]byte, step), images)
	if slices.Max(positions) > target-marginBefore {
		v.t.Fatalf("the raft logs end at %d, too late for offset %d of the disks", positions, target)
	}
	unit := make([]byte, logAlign)
	for i, b := range []byte(s[target]) {
		unit[(target-positions[0]+int64(i))%logAlign] = b
	}
	for slices.Min(positions) < target {
		length := int64(aimedWriteLen)
		endsNearTarget := func(position int64) bool {
			return position+length > target-marginBefore && position+length < target+marginAfter
		}
		for length > step && slices.ContainsFunc(positions, endsNearTarget) {
			length -= step
		}
		positions = v.writeToLogs(bytes.Repeat(unit, int(length/logAlign)), images)
	}
}

// writeToLogs puts a marker at the end of the data, appends it to the volume, and returns the offset at which it ends on each disk.
func (v *guestVolume) writeToLogs(data []byte, images []string) (positions []int64) {
	v.t.Helper()
	const searchLen = 5 << 20
	marker := fmt.Appendf(nil, "the end of the write at %d.", v.end)
	copy(data[len(data)-len(marker):], marker)
	v.write(v.end, data)
	for _, image := range images {
		eventually(v.t, "the write in the raft log", func() error {
			at := bytes.Index(readAt(v.t, image, 0, searchLen), marker)
			if at < 0 {
				return fmt.Errorf("it is not in the first %d bytes of %s", searchLen, image)
			}
			positions = append(positions, int64(at+len(marker)))
			return nil
		})
	}
	return positions
}
