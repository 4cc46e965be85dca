package disks

import (
	"context"
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/testsupport/disklab"
)

// used returns a mounted device with the data of chunkserver 4, and its directory.
func (l *diskLab) used(name string) (device, dir string) {
	device = l.Loop(name)
	dir = l.add(nil, device).Disks[0].Dir
	l.Register(dir, disklab.Cluster, 4)
	l.Sh("mkdir -p %s/store; yes payroll | head -c 1M >%[1]s/store/blocks; sync -f %[1]s", dir)
	return device, dir
}

// removed releases a disk as the disk agent does before an erasure, and returns that.
func (l *diskLab) removed(dir string) Erasure {
	l.Must(l.NoteErasure(dir, 4))
	l.Must(l.Forget(l.T.Context(), dir))
	all := l.readTable().Erasures
	return all[len(all)-1]
}

// An erasure leaves no byte, also after an interruption.
func TestEraseDrive(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device, dir := l.used("a")
	e := l.removed(dir)
	l.Sh("printf payroll | dd of=%s bs=1 seek=$(($(blockdev --getsize64 %[1]s) - 7)) conv=fsync", device)

	ctx, cancel := context.WithCancel(t.Context())
	if err := l.EraseDrive(ctx, e, l.scan(device), func(int64) { cancel() }); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	d := l.scan(device)
	if d.UUID != e.UUID {
		t.Fatalf("after the interruption: %+v", d)
	}
	l.Must(l.EraseDrive(t.Context(), e, d, func(int64) {
		if _, err := l.plan(nil, device); err == nil {
			t.Error("the device can be added while it is being erased")
		}
	}))
	l.Sh("cmp -n $(blockdev --getsize64 %s) %[1]s /dev/zero", device)
	if d := l.scan(device); d.Formatted || d.UnknownData || d.Unusable != "" {
		t.Errorf("it is not blank: %+v", d)
	}
}

// Another machine that sees the drive, as in a shared shelf, can format it during the erasure.
func TestEraseDriveStopsForNewOwner(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device, dir := l.used("a")
	e := l.removed(dir)
	const uuidAt, last = 32, "$(($(blockdev --getsize64 %[1]s) - 7))"
	formatted := false
	err := l.EraseDrive(t.Context(), e, l.scan(device), func(int64) {
		if !formatted {
			l.Sh("printf 0123456789abcdef | dd of=%s bs=1 seek=%d conv=fsync", device, uuidAt)
			l.Sh("printf payroll | dd of=%s bs=1 seek="+last+" conv=fsync", device)
		}
		formatted = true
	})
	l.Says(err, "no longer has the UUID")
	l.Sh("dd if=%s bs=1 skip="+last+" | grep -a payroll", device)
}

// A device is not erased if it has other data, is in use, or has been given to something else.
func TestEraseDriveRefusals(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device, dir := l.used("a")
	l.Must(l.NoteErasure(dir, 5))
	if all := l.readTable().Erasures; len(all) > 0 {
		t.Errorf("the disk of another chunkserver is to be erased: %v", all)
	}
	refuses := func(e Erasure, d Device, why string) {
		t.Helper()
		const sum = "dd if=%s bs=1M count=1 iflag=direct status=none | cksum"
		before := l.Sh(sum, device)
		l.Says(l.EraseDrive(t.Context(), e, d, func(int64) { t.Error("the erasure has begun") }), why)
		if l.Sh(sum, device) != before {
			t.Errorf("%s has changed", device)
		}
	}
	l.Sh("touch %s/notes", dir)
	e := l.removed(dir)
	d := l.scan(device)
	refuses(e, d, `other data, such as "notes"`)

	e.Refusal = ""
	refuses(Erasure{UUID: newUUID()}, d, "no longer has the UUID")
	holder, err := openDevice(d.node, unix.O_EXCL)
	l.Must(err)
	refuses(e, d, "is in use")
	l.Must(holder.Close())

	l.add(nil, device)
	if all := l.readTable().Erasures; len(all) > 0 {
		t.Errorf("a disk that was added again is to be erased: %v", all)
	}
	l.Says(l.EraseDrive(t.Context(), e, d, nil), "is mounted")
}
