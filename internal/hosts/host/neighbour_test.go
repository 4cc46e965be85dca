package host

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// otherTarget is the host's other storage, also in testdata/release-0.3.0.txt.
const otherTarget = "iqn.2026-11.dev.ashlar:other"

// discoveryIfaces returns the ifaces to which a discovery without -I binds its targets.
func (f *fake) discoveryIfaces() string {
	ifaces := slices.DeleteFunc(listDir(f.root, "etc/iscsi/ifaces"), func(name string) bool {
		return !strings.Contains(readText(f.root, "etc/iscsi/ifaces", name), "\niface.transport_name = tcp\n")
	})
	if len(ifaces) == 0 {
		return "default"
	}
	return strings.Join(ifaces, " ")
}

// otherStorage describes the sessions and the node records of otherTarget, and whether iscsiadm can use their iface.
func (f *fake) otherStorage() string {
	var text strings.Builder
	for _, s := range f.m.sessions() {
		if s.target == otherTarget {
			fmt.Fprintln(&text, s.id, s.iface, s.iface == "default" || exists(f.root, "etc/iscsi/ifaces", s.iface))
		}
	}
	dir := filepath.Join(f.root, "etc/iscsi/nodes", otherTarget)
	names, err := fs.Glob(os.DirFS(dir), "*/*")
	f.must(err)
	for _, name := range names {
		fmt.Fprintln(&text, name, exists(f.root, "etc/iscsi/ifaces", filepath.Base(name)), readText(dir, name))
	}
	return text.String()
}

// attachedByRelease030 gives the host the files of testdata/release-0.3.0.txt, and the kernel's state that went with them.
// It returns the volume's Spec. The session to otherTarget has the number 3.
func (f *fake) attachedByRelease030() Spec {
	text, err := os.ReadFile("testdata/release-0.3.0.txt")
	f.must(err)
	for _, file := range strings.Split(string(text), "\n--- ")[1:] {
		path, content, _ := strings.Cut(file, "\n")
		f.write(path, strings.ReplaceAll(content, "/mnt/a", f.root+"/mnt/a"))
	}
	installed, err := New(Options{StateDir: "/var/lib/ashlar-host"})
	f.must(err)
	f.m = f.manager(installed.dir)
	f.m.ifacePrefix = installed.ifacePrefix
	f.portals = []string{"127.0.0.1:13460", "127.0.0.1:13461"}
	f.secret = "tZBYu7sf8lM8Qt_-"
	f.configured = true
	f.claimed = true
	f.write("proc/sys/kernel/random/boot_id", "6fbe0370-573a-4550-b695-7e1ff985c6e4")
	iface := f.discoveryIfaces()
	for _, p := range f.portals {
		f.addSession(iface, testTarget, p)
	}
	f.addSession(iface, otherTarget, f.portals[0])
	f.must(os.MkdirAll(f.root+"/mnt/a", 0o755))
	f.addMount("253:0", f.root+"/mnt/a", "ext4", "rw")

	s := f.spec()
	s.Name = "a"
	s.Host = "ashlar-vm"
	s.Initiator = "iqn.2026-11.dev.ashlar:i." + testNAA + ".0"
	s.CHAP.User = "ashlar"
	return s
}

// TestOtherDiscovery: at no moment of a volume's life would the discovery of another target use its iface.
func TestOtherDiscovery(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		f.hook = func(call string, run func() (string, error)) (string, error) {
			out, err := run()
			if ifaces := f.discoveryIfaces(); ifaces != "default" {
				t.Errorf("after %s, a discovery uses %s", call, ifaces)
			}
			return out, err
		}
		f.attach(f.spec())
		f.must(f.reconcile())
		f.must(f.detach(false))
		f.expectClean()
	})
}

// TestRelease030 opens the state of release 0.3.0. The first operation of any kind hides the iface record from discoveries.
// None changes the other storage, which that release has bound to the iface.
func TestRelease030(t *testing.T) {
	for name, c := range map[string]struct {
		first func(*fake, Spec)
		// attached means that the volume keeps its sessions and its mount.
		attached bool
	}{
		"reconcile": {func(f *fake, _ Spec) { f.must(f.reconcile()) }, true},
		"repair":    {func(f *fake, _ Spec) { f.must(f.m.Repair(f.t.Context(), testNAA).Err) }, true},
		"attach":    {func(f *fake, s Spec) { f.attach(s) }, true},
		"detach":    {func(f *fake, _ Spec) { f.must(f.detach(false)) }, false},
		"force":     {func(f *fake, _ Spec) { f.must(f.detach(true)) }, false},
		"lost state": {func(f *fake, _ Spec) {
			f.remove("var/lib/ashlar-host")
			f.setMounts(nil)
			f.must(f.reconcile())
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fake) {
				s := f.attachedByRelease030()
				before := f.otherStorage()
				c.first(f, s)
				if ifaces := f.discoveryIfaces(); ifaces != "default" {
					t.Errorf("a discovery uses %s", ifaces)
				}
				if c.attached {
					a := f.expect(Healthy, "11")
					if a.Name != "a" || a.Binding != 1 || !a.Persistent || a.MountPoint != f.root+"/mnt/a" || f.count("--log")+f.count("mount") > 0 {
						t.Errorf("%+v after\n%s", a, strings.Join(f.calls, "\n"))
					}
					f.removeSession("1") // a new login needs the stored secret
					f.must(f.reconcile())
					f.expect(Healthy, "11")
					f.must(f.detach(false))
				}
				reports, err := f.m.Reconcile(t.Context())
				if after := f.otherStorage(); after != before || len(f.sessions) != 1 || len(reports) > 0 || err != nil {
					t.Fatalf("sessions %v, reports %v, %v. The other storage was\n%s\nand is\n%s", f.sessions, reports, err, before, after)
				}

				// The iface record goes when the other storage needs it no longer.
				f.removeSession("3")
				f.must(f.reconcile())
				if len(listDir(f.root, "etc/iscsi/ifaces")) != 1 {
					t.Error("the iface of the other node records is gone")
				}
				f.remove("etc/iscsi/nodes/" + otherTarget)
				f.must(f.reconcile())
				f.expectClean()
			})
		})
	}
}

// TestRelease030InTrouble: the iface record is also upgraded if nothing else can be repaired.
func TestRelease030InTrouble(t *testing.T) {
	for name, trouble := range map[string]func(*fake){
		"damaged state": func(f *fake) { f.write("var/lib/ashlar-host/"+testNAA+".json", "{") },
		"lost state":    func(f *fake) { f.remove("var/lib/ashlar-host") },
		"revoked":       func(f *fake) { f.rebind() },
		"no path after a reboot": func(f *fake) {
			f.reboot()
			f.portals = nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fake) {
				f.attachedByRelease030()
				trouble(f)
				before := f.otherStorage()
				for range 2 {
					if err := f.reconcile(); err == nil || f.discoveryIfaces() != "default" || f.otherStorage() != before {
						t.Fatalf("%v; a discovery uses %s; after\n%s", err, f.discoveryIfaces(), strings.Join(f.calls, "\n"))
					}
					time.Sleep(ReconcileInterval)
				}
			})
		})
	}
}

// TestDeletedIface: iscsiadm cannot log out without the iface record.
func TestDeletedIface(t *testing.T) {
	simulate(t, func(_ *testing.T, f *fake) {
		f.attach(f.spec())
		f.remove("etc/iscsi/ifaces")
		f.must(f.detach(false))
		f.expectClean()
	})
}

// TestOtherRecord: an administrator has a node record of their own for one of the volume's portals.
func TestOtherRecord(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		const text = "iface.iscsi_ifacename = default"
		file := nodeFile(testTarget, f.portals[0])
		f.write(file, text)
		f.attach(f.spec())
		f.expect(Degraded, "2")
		f.must(f.detach(false))
		f.setDown(f.portals[1], true)
		if err := f.attachError(f.spec()); !strings.Contains(fmt.Sprint(err), "-o delete") {
			t.Errorf("no remedy: %v", err)
		}
		if got := readText(f.root, file); got != text {
			t.Errorf("the record is now %q", got)
		}
	})
}

// TestOtherMountBelow: a mount below the mount point is neither hidden nor unmounted.
func TestOtherMountBelow(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		s := f.mountedSpec("")
		f.addMount("8:1", s.Mount.Dir+"/logs", "ext4", "rw")
		f.expectError(f.attachError(s), ErrConflict)
		f.expectClean()

		f.setMounts(nil)
		f.attach(s)
		f.addMount("8:1", s.Mount.Dir+"/logs", "ext4", "rw")
		f.open = 1 // the mount below makes it busy
		f.must(f.detach(true))
		if mountAt(f.m.mounts(), s.Mount.Dir+"/logs") == nil || !f.dead || len(f.sessions) > 0 {
			t.Errorf("mounts %v, sessions %v", f.mounts, f.sessions)
		}
	})
}
