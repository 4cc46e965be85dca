package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func (f *fake) detach(force bool) error {
	return f.m.Detach(f.t.Context(), testNAA, DetachOptions{Force: force})
}

func (f *fake) attachError(s Spec) error {
	_, err := f.m.Attach(f.t.Context(), s)
	return err
}

// killAt runs op, which dies after its nth call of a tool, or in the middle if that is mkfs. It reports whether op got that far.
func (f *fake) killAt(n int32, op func(context.Context) error) bool {
	ctx, kill := context.WithCancel(f.t.Context())
	defer kill()
	var calls atomic.Int32
	f.hook = func(call string, run func() (string, error)) (string, error) {
		if calls.Add(1) != n {
			return run()
		}
		if tool, _, _ := strings.Cut(call, " "); strings.HasPrefix(tool, "mkfs.") {
			f.halfFormat(tool)
		} else {
			_, _ = run() // nobody is left to see the result
		}
		kill()
		return "", ctx.Err()
	}
	err := op(ctx)
	f.hook = nil
	if ctx.Err() == nil {
		f.must(err)
	}
	return ctx.Err() != nil
}

func TestAttachAndDetach(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		s := f.mountedSpec("xfs")
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				if _, err := f.manager("state").Attach(t.Context(), s); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		a := f.expect(Healthy, "12")
		if a.Device != testDevice || a.MountPoint != s.Mount.Dir || !f.queueing || f.count("--login") != 2 || f.count("mkfs") != 1 || f.count("nouuid") != 1 {
			t.Errorf("%+v after\n%s", a, strings.Join(f.calls, "\n"))
		}
		shown, err := json.Marshal(a)
		f.must(err)
		if text := fmt.Sprintf("%s %v %+v %#v", shown, f.calls, s, s); strings.Contains(text, testSecret) {
			t.Errorf("the secret is in %s", text)
		}
		for _, file := range []string{f.m.stateFile(testNAA), filepath.Join(f.root, nodeFile(s.Target, f.portals[0]))} {
			if i, err := os.Stat(file); err != nil || i.Mode() != 0o600 || strings.Contains(readText(file), "automatic") {
				t.Errorf("%s: %v, %v: %s", file, i, err, readText(file))
			}
		}
		f.must(f.detach(false))
		f.expectClean()
		f.must(f.detach(false))
		f.expectClean()
	})
}

// TestKilled kills Attach and Detach at each call of a tool. Both the retry and Reconcile must get to a defined state.
func TestKilled(t *testing.T) {
	for n, killed := int32(1), true; killed; n++ {
		simulate(t, func(t *testing.T, f *fake) {
			s := f.mountedSpec("xfs")
			attach := func(ctx context.Context) error {
				_, err := f.m.Attach(ctx, s)
				return err
			}
			detach := func(ctx context.Context) error { return f.m.Detach(ctx, testNAA, DetachOptions{}) }
			killed = f.killAt(n, attach)
			f.attach(s)
			f.expect(Healthy, "12")
			if f.killAt(n, detach) {
				f.attach(s)
				f.expect(Healthy, "12")
				if !f.queueing {
					t.Errorf("killed at call %d: no queueing", n)
				}
				f.killAt(n, detach)
				f.must(f.detach(false))
			}
			f.expectClean()
			if f.killAt(n, attach) {
				f.must(f.reconcile())
				f.expectClean()
			}
		})
	}
}

// TestKilledMkfs: the retry may run on another host, which has no state file.
func TestKilledMkfs(t *testing.T) {
	for _, fsType := range FileSystems {
		simulate(t, func(_ *testing.T, f *fake) {
			f.hook = func(call string, run func() (string, error)) (string, error) {
				if strings.HasPrefix(call, "mkfs") {
					f.halfFormat("mkfs." + fsType)
					return "", context.Canceled
				}
				return run()
			}
			f.expectError(f.attachError(f.mountedSpec(fsType)), context.Canceled)
			f.expectClean()
			f.m = f.manager("other")
			f.hook = nil
			f.attach(f.mountedSpec(fsType))
		})
	}
}

func TestNeverFormatted(t *testing.T) {
	blkid := func(err error) func(*fake, *Spec) {
		return func(f *fake, _ *Spec) {
			f.hook = func(call string, run func() (string, error)) (string, error) {
				if strings.HasPrefix(call, "blkid") {
					return "", err
				}
				return run()
			}
		}
	}
	for name, prepare := range map[string]func(*fake, *Spec){
		"another file system": func(f *fake, _ *Spec) { f.writeDisk(0, "XFSB") },
		"partition table":     func(f *fake, _ *Spec) { f.writeDisk(0, "PART") },
		"LUKS":                func(f *fake, s *Spec) { f.writeDisk(0, "LUKS"); s.Mount.Type = "" },
		"lost superblock":     func(f *fake, _ *Spec) { f.writeDisk(8192, "inodes") },
		"data at the end":     func(f *fake, _ *Spec) { f.writeDisk(f.size-1, "x") },
		"somebody's mkfs":     func(f *fake, _ *Spec) { f.halfFormat("mkfs.xfs") },
		"the mark of a clone": func(f *fake, _ *Spec) { f.writeDisk(f.size-edgeBytes, string(mark(strings.Repeat("6", 32)))) },
		"finished and marked": func(f *fake, _ *Spec) { f.writeDisk(0, "XFSB"); f.writeDisk(f.size-edgeBytes, string(mark(testNAA))) },
		"unreadable":          func(f *fake, _ *Spec) { f.must(os.Truncate(f.root+testDevice, f.size-4096)) },
		"blkid cannot read":   blkid(&exitError{"blkid", 2, "Input/output error"}),
		"blkid is unsure":     blkid(&exitError{"blkid", 8, ""}),
		"blkid is missing":    blkid(ErrMissing),
		"not asked":           func(_ *fake, s *Spec) { s.Mount.Format = false },
		"read-only":           func(_ *fake, s *Spec) { s.Mount.Options = []string{"noatime,ro"} },
		"occupied directory":  func(f *fake, s *Spec) { f.addMount("253:7", s.Mount.Dir, "ext4", "rw") },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fake) {
				s := f.mountedSpec("ext4")
				prepare(f, &s)
				before := readText(f.root, testDevice)
				if err := f.attachError(s); err == nil || f.count("mkfs") > 0 || readText(f.root, testDevice) != before {
					t.Errorf("%v after\n%s", err, strings.Join(f.calls, "\n"))
				}
				f.expectClean()
			})
		})
	}
}

func TestWrongDisk(t *testing.T) {
	simulate(t, func(_ *testing.T, f *fake) {
		f.naa = strings.Repeat("6", 32)
		f.expectError(f.attachError(f.mountedSpec("")), ErrNoPath)
		f.expectClean()
	})
}

func TestGateways(t *testing.T) {
	simulate(t, func(_ *testing.T, f *fake) {
		portal := func(n int) string { return fmt.Sprintf("192.0.2.%d:3260", n) }
		f.setDown(portal(1), true)
		f.attach(f.spec())
		f.expect(Degraded, "2")

		f.setDown(portal(1), false)
		f.portals = append(f.portals, portal(3), portal(4))
		f.must(f.reconcile())
		f.expect(Healthy, "123")

		f.setDown(portal(2), true)
		f.must(f.reconcile())
		f.expect(Degraded, "134")
		f.portals = slices.Delete(f.portals, 1, 2)
		f.must(f.reconcile())
		f.expect(Healthy, "134")

		for _, p := range f.portals {
			f.setDown(p, true)
		}
		f.portals = []string{portal(5)}
		for range 2 {
			f.expectError(f.reconcile(), ErrNoPath)
			time.Sleep(time.Hour)
		}
		f.expect(Failed, "")
		if !f.queueing {
			f.must(errors.New("an outage has ended the queueing"))
		}
		f.m.portals = func(context.Context, string) []Portal { return []Portal{{Address: portal(5)}} }
		f.must(f.reconcile())
		f.must(f.reconcile())
		f.expect(Healthy, "5")
	})
}

func TestInUse(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		s := f.mountedSpec("")
		f.attach(s)
		f.addMount("253:0", "/elsewhere", "ext4", "rw")
		f.expectError(f.detach(false), ErrInUse)
		f.setMounts(f.mounts[:1])
		f.open = 1
		f.expectError(f.detach(false), ErrInUse)
		f.expect(Healthy, "12")
		f.setMounts(nil)
		f.expectError(f.detach(false), ErrInUse)
		if !f.queueing || len(f.sessions) != 2 {
			t.Errorf("a refused detach has changed the device")
		}
		f.must(f.detach(true))
		f.expectError(f.attachError(s), ErrInUse)
		if !f.dead || len(f.sessions) > 0 {
			t.Errorf("the old device can still reach the volume")
		}
		f.open = 0
		f.removeMap()
		f.attach(s)
	})
}

func TestForcedDetachWithSlowUdev(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		f.attach(f.mountedSpec(""))
		f.open = 1
		f.udevDelay = time.Minute
		f.must(f.detach(true))
		time.Sleep(f.udevDelay)
		f.reloadIfDue()
		if !f.dead {
			t.Error("multipathd has replaced the error table")
		}
	})
}

func TestForcedDetachWarnsIfMultipathdFails(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		core, logs := observer.New(zap.WarnLevel)
		f.m.log = zap.New(core)
		f.attach(f.spec())
		f.open = 1
		f.hook = func(call string, run func() (string, error)) (string, error) {
			if strings.Contains(call, "show paths") {
				return "", errors.New("no reply")
			}
			return run()
		}
		f.must(f.detach(true))
		if !f.dead {
			t.Error("the device has no error table")
		}
		if logs.FilterMessageSnippet("no reply").FilterMessageSnippet("dmsetup remove").Len() != 1 {
			t.Errorf("no warning has both the cause and the remedy: %v", logs.All())
		}
	})
}

// TestDetachWithoutPaths: umount returns only when queueing is off, and the disks are gone.
func TestDetachWithoutPaths(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		f.attach(f.mountedSpec(""))
		for id, p := range f.sessions {
			f.setDown(p, true)
			f.remove("sys/class/iscsi_session/session" + id + "/device")
			f.remove("sys/block/sd" + id)
		}
		disabled := make(chan struct{}, 8)
		f.hook = func(call string, run func() (string, error)) (string, error) {
			if strings.Contains(call, "disablequeueing") {
				disabled <- struct{}{}
			} else if strings.HasPrefix(call, "umount") {
				select {
				case <-disabled:
				case <-time.After(time.Minute):
					t.Error("umount hangs")
				}
			}
			return run()
		}
		f.must(f.detach(false))
		f.expectClean()
	})
}

func TestNewBinding(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		f.attach(f.spec())
		f.open = 1
		f.udevDelay = time.Minute
		f.rebind()
		f.expectError(f.reconcile(), ErrNoPath)
		if !f.queueing {
			t.Error("one refusal has ended the queueing")
		}
		time.Sleep(ReconcileInterval)
		f.expectError(f.reconcile(), ErrNoPath)
		time.Sleep(f.udevDelay)
		f.reloadIfDue()
		if a := f.expect(Failed, ""); f.queueing || !strings.Contains(a.Problem, "revoked") {
			t.Errorf("queueing %t: %s", f.queueing, a.Problem)
		}
		f.expectError(f.attachError(f.spec()), ErrStale)
		if len(f.sessions) > 0 {
			t.Error("the old device has a path under the new binding")
		}
		f.open = 0
		f.attach(f.spec())
		f.expect(Healthy, "12")
		if !f.queueing || f.count("multipath -f") != 1 {
			t.Error("the old device was reused")
		}
	})
}

func TestReboot(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		s := f.mountedSpec("")
		f.attach(s)
		f.reboot()
		f.expect(Stale, "")
		f.must(f.reconcile())
		f.expectClean()
	})
	simulate(t, func(t *testing.T, f *fake) {
		f.attach(f.mountedSpec(""))
		s := f.spec()
		s.Persistent = true
		f.attach(s)
		f.attach(f.spec())
		if text := readText(f.root, nodeFile(s.Target, f.portals[1])); !strings.Contains(text, "node.startup = automatic") {
			t.Error(text)
		}
		f.reboot()
		f.writeDisk(0, strings.Repeat("\x00", 1<<20))
		f.expectError(f.reconcile(), ErrBlank)
		f.writeDisk(0, "EXT4")
		f.must(f.reconcile())
		f.expect(Healthy, "12")
		f.setMounts(nil) // by the administrator
		f.must(f.reconcile())
		f.expect(Failed, "12")
	})
}

func TestLostState(t *testing.T) {
	simulate(t, func(_ *testing.T, f *fake) {
		f.attach(f.spec())
		f.write("state/"+testNAA+".json", "{")
		f.expectError(f.reconcile(), errDamaged)
		f.expect(Failed, "12")
		f.remove("state")
		f.open = 1
		f.expectError(f.reconcile(), ErrInUse)
		f.expectError(f.attachError(f.spec()), ErrStale)
		f.open = 0
		f.must(f.reconcile())
		f.expectClean()
	})
}

// TestOtherOwner: the CSI driver and the command line do not touch each other's attachments.
func TestOtherOwner(t *testing.T) {
	simulate(t, func(_ *testing.T, f *fake) {
		f.attach(f.spec())
		owner := f.m
		f.m = f.manager("other")
		f.expectError(f.attachError(f.spec()), ErrConflict)
		f.must(f.detach(true))
		f.must(f.reconcile())
		f.m = owner
		f.expect(Healthy, "12")
	})
}

func TestResize(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		f.attach(f.mountedSpec("xfs"))
		f.setDown(f.portals[1], true)
		f.size *= 2
		_, err := f.m.Resize(t.Context(), testNAA, uint64(f.size))
		f.expectError(err, context.DeadlineExceeded)
		for id, p := range f.sessions {
			if rescanned := exists(f.root, "sys/block/sd"+id, "device/rescan"); rescanned == f.down[p] {
				t.Errorf("%s: rescanned %t", p, rescanned)
			} else if rescanned {
				f.write("sys/block/sd"+id+"/size", fmt.Sprint(f.size/512))
			}
		}
		a, err := f.m.Resize(t.Context(), testNAA, uint64(f.size))
		f.must(err)
		if a.Size != uint64(f.size) || f.count("xfs_growfs") != 1 {
			t.Errorf("%+v after\n%s", a, strings.Join(f.calls, "\n"))
		}
		f.setDown(f.portals[1], false)
		f.must(f.reconcile())
		f.expect(Healthy, "12")
	})
}

func TestDatabaseLock(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		f.write(databaseLock, "")
		f.attach(f.spec())
		if exists(f.root, databaseLock) {
			t.Error("the lock of a killed iscsiadm is still there")
		}
	})
}

func TestInvalid(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		for _, change := range []func(*Spec){
			func(s *Spec) { s.NAA = "../x" },
			func(s *Spec) { s.Target = "iqn./../x" },
			func(s *Spec) { s.Target = "iqn.2026-11.com.example:array" },
			func(s *Spec) { s.CHAP.Secret += "\nnode.startup = automatic" },
			func(s *Spec) { s.CHAP.User = "" },
			func(s *Spec) { s.Mount.Dir = "/" },
			func(s *Spec) { s.Mount.Type = "vfat" },
			func(s *Spec) { s.Shared = true },
		} {
			s := f.mountedSpec("")
			change(&s)
			err := f.attachError(s)
			f.expectError(err, ErrInvalid)
			if len(f.calls) > 0 || strings.Contains(err.Error(), testSecret) {
				t.Errorf("%v after %v", err, f.calls)
			}
		}
	})
}

func TestParseTargets(t *testing.T) {
	const text = "TargetName=iqn.a\x00TargetAddress=192.0.2.9:3260,9\x00TargetName=iqn.b\x00TargetAddress=192.0.2.1:3260,1\x00" +
		"TargetAddress=[2001:db8:0::1]:3260,1\x00TargetAddress=0.0.0.0:3260,2\x00TargetAddress=-x:3260,3\x00TargetAddress=gw.example:3260,4\x00"
	listed, err := parseTargets([]byte(text), "iqn.b")
	got := fmt.Sprint(nameGroups(listed, []Portal{{"one", "192.0.2.1:3260"}}))
	if want := "[{one 192.0.2.1:3260} {one [2001:db8::1]:3260} {group 4 gw.example:3260}]"; err != nil || got != want {
		t.Errorf("%s, %v, want %s", got, err, want)
	}
	if _, err := parseTargets([]byte(text), "iqn.c"); !errors.Is(err, errRefused) {
		t.Errorf("a target that is not listed: %v", err)
	}
}

// TestRun: the error of a real tool has its message and not its arguments, and a tool that hangs is left behind.
func TestRun(t *testing.T) {
	run := func(timeout time.Duration, args ...string) error {
		_, err := new(linux).run(t.Context(), command{args: args, timeout: timeout})
		return err
	}
	if err := run(time.Minute, "sh", "-c", "echo broken >&2; exit 3", testSecret); fmt.Sprint(err) != "sh failed with status 3: broken" {
		t.Error(err)
	}
	if err := run(10*time.Millisecond, "sleep", "60"); !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
	if err := run(time.Minute, "no-such-tool"); !errors.Is(err, ErrMissing) {
		t.Error(err)
	}
}
