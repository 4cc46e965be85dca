package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

const (
	testNAA    = "602a51a5a1628e73a24018bf9a6ee7b1" // that of testdata/release-0.3.0.txt
	testTarget = "iqn.2026-11.dev.ashlar:v." + testNAA
	testSecret = "top-secret-0001"
	testDevice = "/dev/mapper/3" + testNAA
)

// fake is a host with one volume. It keeps sysfs, mountinfo, the records of open-iscsi and the volume in a directory.
type fake struct {
	t    *testing.T
	root string
	m    *Manager

	mu sync.Mutex
	// portals are those of the cluster, each a gateway. down are those that do not respond.
	portals []string
	down    map[string]bool
	// delay is how long the discovery at a portal takes.
	delay map[string]time.Duration
	// secret is what the gateways accept, and naa and size are what their LUN 0 reports.
	secret, naa string
	size        int64

	sessions                              map[string]string // portal by ID
	lastID                                int
	configured, claimed, mapped, queueing bool
	// open counts the processes that have the device open. A device that is dead goes when they have closed it.
	open   int
	dead   bool
	mounts []string
	calls  []string
	// immutableDirs has the directories with that attribute. It is nil for a file system without attributes.
	immutableDirs map[string]bool
	// udevDelay is how long multipathd takes to notice that a path is gone. It then reloads the table, at reloadAt.
	udevDelay time.Duration
	reloadAt  time.Time
	// daemonsLack is a tool that only our own namespaces have.
	daemonsLack string
	// hook may replace a call. run carries it out.
	hook func(call string, run func() (string, error)) (string, error)
}

// simulate runs a test with a new host, in virtual time.
func simulate(t *testing.T, test func(*testing.T, *fake)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fake{
			t: t, root: t.TempDir(), portals: []string{"192.0.2.1:3260", "192.0.2.2:3260"}, down: map[string]bool{},
			secret: testSecret, naa: testNAA, size: 2 << 20, sessions: map[string]string{}, immutableDirs: map[string]bool{},
		}
		f.write("proc/sys/kernel/random/boot_id", "first")
		f.write(testDevice, "")
		f.must(os.Truncate(f.root+testDevice, f.size))
		f.m = f.manager("state")
		test(t, f)
	})
}

func (f *fake) manager(dir string) *Manager {
	m, err := New(Options{StateDir: filepath.Join(f.root, dir)})
	f.must(err)
	m.sys = f
	m.root = f.root
	return m
}

func (f *fake) spec() Spec {
	s := Spec{
		Name: "db", NAA: testNAA, Binding: 1, Target: testTarget, Initiator: "iqn.2026-11.dev.ashlar:h.1",
		CHAP: CHAP{User: "user", Secret: f.secret},
	}
	for _, p := range f.portals {
		s.Portals = append(s.Portals, Portal{Address: p})
	}
	return s
}

// mountedSpec asks for a file system.
func (f *fake) mountedSpec(fsType string) Spec {
	s := f.spec()
	s.Mount = &Mount{Dir: f.root + "/mnt", Type: fsType, Format: true}
	return s
}

func (f *fake) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatalf("%v\ncalls:\n%s", err, strings.Join(f.calls, "\n"))
	}
}

func (f *fake) write(path, text string) {
	path = filepath.Join(f.root, path)
	f.must(os.MkdirAll(filepath.Dir(path), 0o755))
	f.must(os.WriteFile(path, []byte(text), 0o600))
}

func (f *fake) remove(path string) { f.must(os.RemoveAll(filepath.Join(f.root, path))) }

func (f *fake) writeDisk(at int64, text string) {
	disk, err := os.OpenFile(f.root+testDevice, os.O_WRONLY, 0)
	f.must(err)
	_, err = disk.WriteAt([]byte(text), at)
	f.must(errors.Join(err, disk.Close()))
}

// count returns the number of calls that contain a text.
func (f *fake) count(text string) int {
	return len(slices.DeleteFunc(slices.Clone(f.calls), func(c string) bool { return !strings.Contains(c, text) }))
}

// setDown stops or starts a gateway. Its sessions follow, as they do under iscsid.
func (f *fake) setDown(portal string, down bool) {
	f.down[portal] = down
	for id, p := range f.sessions {
		if p == portal {
			f.write("sys/class/iscsi_session/session"+id+"/state", map[bool]string{true: "FAILED", false: "LOGGED_IN"}[down])
		}
	}
}

// rebind replaces the binding, which ends all sessions.
func (f *fake) rebind() {
	f.secret = "top-secret-0002"
	for id := range f.sessions {
		f.write("sys/class/iscsi_session/session"+id+"/state", "FAILED")
	}
}

func (f *fake) reboot() {
	f.remove("sys")
	f.remove("proc/1/root/run")
	f.write("proc/sys/kernel/random/boot_id", "second")
	f.sessions = map[string]string{}
	f.mapped = false
	f.open = 0
	f.setMounts(nil)
}

func (f *fake) setMounts(lines []string) {
	f.mounts = lines
	f.write("proc/self/mountinfo", strings.Join(lines, "\n"))
}

func (f *fake) addMount(number, dir, fsType, mode string) {
	f.setMounts(append(f.mounts, fmt.Sprintf("1 1 %s / %s %s - %s source %[3]s", number, dir, mode, fsType)))
}

func (f *fake) users() int { return f.open + strings.Count(strings.Join(f.mounts, "\n"), " 253:0 ") }

func (f *fake) files(context.Context, *daemon) (string, error) { return f.root, nil }
func (f *fake) running(*daemon) string                         { return f.root }
func (f *fake) deviceNumber(string) string                     { return "253:0" }

func (f *fake) openDisk(path string, flag int) (*os.File, error) {
	return os.OpenFile(path, flag&^(os.O_EXCL|os.O_SYNC), 0)
}

func (f *fake) discover(ctx context.Context, address string, s *Spec) (listed []Portal, err error) {
	ctx, cancel := context.WithTimeout(ctx, discoverTimeout)
	defer cancel()
	if err := wait.Sleep(ctx, f.delay[address]); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.down[address] || !slices.Contains(f.portals, address) {
		return nil, errors.New("connection refused")
	}
	if s.CHAP.Secret != f.secret {
		return nil, errRefused
	}
	for _, p := range f.portals {
		listed = append(listed, Portal{"group " + p, p})
	}
	return listed, nil
}

func (f *fake) run(ctx context.Context, c command) (string, error) {
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	if c.in != nil && c.args[0] == f.daemonsLack {
		return "", ErrMissing
	}
	call := strings.Join(c.args, " ")
	run := func() (string, error) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.calls = append(f.calls, call)
		switch c.args[0] {
		case "iscsiadm":
			return "", f.iscsiadm(call, c.args)
		case "multipath", "multipathd", "dmsetup":
			return f.multipath(call)
		}
		return f.fileSystem(c.args)
	}
	if f.hook != nil {
		return f.hook(call, run)
	}
	return run()
}

// nodeFile is the record that "iscsiadm -o new" writes.
func nodeFile(target, portal string) string {
	return "etc/iscsi/nodes/" + target + "/" + strings.Replace(portal, ":", ",", 1)
}

func (f *fake) iscsiadm(call string, args []string) error {
	arg := func(flag string) string { return args[slices.Index(args, flag)+1] }
	name := arg("-I")
	node := nodeFile(arg("-T"), arg("-p"))
	if arg("-m") == "session" {
		name = readText(f.root, "sys/class/iscsi_session/session"+arg("-r"), "ifacename")
	}
	iface := "etc/iscsi/ifaces/" + name
	if arg("-m") != "iface" && name != "default" && !exists(f.root, iface) {
		return &exitError{"iscsiadm", 3, "Could not read iface info for " + name}
	}
	switch arg("-m") + " " + arg("-o") {
	case "iface iscsiadm":
		f.must(os.MkdirAll(f.root+"/etc/iscsi/ifaces", 0o755))
	case "node new":
		f.write(node, "iface.iscsi_ifacename = "+name+"\nnode.startup = automatic\n# END RECORD\n")
	case "node delete": // without a portal it leaves the records, as it does if one is damaged
		f.remove(node)
	case "node iscsiadm":
		if !strings.Contains(readText(f.root, node), "auth.password = "+f.secret+"\n") || f.down[arg("-p")] {
			return &exitError{"iscsiadm", 24, "login failed"}
		}
		f.addSession(name, arg("-T"), arg("-p"))
	case "session iscsiadm":
		f.removeSession(arg("-r"))
	default:
		f.t.Errorf("unexpected: %s", call)
	}
	return nil
}

func (f *fake) removeSession(id string) {
	delete(f.sessions, id)
	if f.mapped {
		f.reloadAt = time.Now().Add(f.udevDelay)
	}
	for _, path := range []string{"class/iscsi_session/session", "block/sd", "block/dm-0/slaves/sd"} {
		f.remove("sys/" + path + id)
	}
}

func (f *fake) addSession(iface, target, portal string) {
	f.lastID++
	naa := f.naa
	if target != testTarget {
		naa = strings.Repeat("5", 32)
	}
	id := fmt.Sprint(f.lastID)
	f.sessions[id] = portal
	address, port, _ := strings.Cut(portal, ":")
	for path, text := range map[string]string{
		"class/iscsi_session/session#/ifacename": iface, "class/iscsi_session/session#/targetname": target,
		"class/iscsi_session/session#/device/target1:0:0/1:0:0:0/block/sd#": "",
		"class/iscsi_connection/connection#:0/persistent_address":           address,
		"class/iscsi_connection/connection#:0/persistent_port":              port,
		"block/sd#/device/state":                                            "running", "block/sd#/device/wwid": "naa." + naa, "block/sd#/size": fmt.Sprint(f.size / 512),
	} {
		f.write("sys/"+strings.ReplaceAll(path, "#", id), text)
	}
	f.write("sys/class/iscsi_session/session"+id+"/state", "LOGGED_IN")
	f.addPath("sd" + id)
}

// addPath is what multipathd does with a new disk.
func (f *fake) addPath(disk string) {
	if !f.claimed || f.dead || readText(f.root, "sys/block", disk, "device/wwid") != "naa."+testNAA {
		return
	}
	size := readText(f.root, "sys/block", disk, "size")
	if !f.mapped {
		f.mapped = true
		f.queueing = f.configured
		for path, text := range map[string]string{
			"dm/uuid": "mpath-" + wwid(testNAA), "dm/name": wwid(testNAA), "dm/suspended": "0", "dev": "253:0", "size": size,
		} {
			f.write("sys/block/dm-0/"+path, text)
		}
	}
	if size == readText(f.root, "sys/block/dm-0/size") {
		f.write("sys/block/dm-0/slaves/"+disk, "")
	}
}

func (f *fake) removeMap() {
	f.mapped, f.dead = false, false
	f.remove("sys/block/dm-0")
}

// reloadIfDue is what multipathd does when a path is gone: it loads a table with the configured settings.
func (f *fake) reloadIfDue() {
	if f.reloadAt.IsZero() || time.Now().Before(f.reloadAt) {
		return
	}
	f.reloadAt = time.Time{}
	f.queueing = f.configured
	f.dead = false
}

func (f *fake) multipath(call string) (string, error) {
	f.reloadIfDue()
	words := strings.Fields(call)
	switch words[1] {
	case "show":
		if words[2] == "paths" {
			if f.reloadAt.IsZero() && len(listDir(f.root, "sys/block/dm-0/slaves")) == 0 {
				return "", nil
			}
			return "multipath\n" + wwid(testNAA) + "\n", nil
		}
		return map[bool]string{true: MultipathConfig}[f.configured], nil
	case "reconfigure":
		f.configured = exists(f.root, MultipathConfigFile)
	case "-a", "-w":
		f.claimed = words[1] == "-a"
	case "add":
		f.addPath(words[3])
	case "disablequeueing", "restorequeueing":
		f.queueing = words[1] == "restorequeueing"
	case "info":
		return fmt.Sprintln(f.users()), nil
	case "resize":
		for _, disk := range listDir(f.root, "sys/block/dm-0/slaves") {
			if readText(f.root, "sys/block", disk, "size") != fmt.Sprint(f.size/512) {
				return "fail\n", nil
			}
		}
		f.write("sys/block/dm-0/size", fmt.Sprint(f.size/512))
	case "-f", "remove":
		if f.users() == 0 {
			f.removeMap()
		} else {
			f.dead = strings.Contains(call, "--deferred")
			if !f.dead {
				return "", &exitError{words[0], 1, "map in use"}
			}
		}
	default:
		f.t.Errorf("unexpected: %s", call)
	}
	return "ok\n", nil
}

// signature is what blkid finds.
func (f *fake) signature() string {
	disk, err := os.Open(f.root + testDevice)
	f.must(err)
	b := make([]byte, 4)
	_, err = disk.Read(b)
	f.must(errors.Join(err, disk.Close()))
	return map[string]string{"XFSB": "TYPE=xfs", "EXT4": "TYPE=ext4", "LUKS": "TYPE=crypto_LUKS", "PART": "PTTYPE=gpt"}[string(b)]
}

// halfFormat leaves what a killed mkfs does.
func (f *fake) halfFormat(tool string) {
	f.writeDisk(8192, "metadata")
	if tool == "mkfs.xfs" {
		f.writeDisk(0, "XFSB")
		f.writeDisk(126, "\x01")
	}
}

func (f *fake) fileSystem(args []string) (string, error) {
	last := args[len(args)-1]
	switch args[0] {
	case "blkid":
		if f.signature() == "" {
			return "", &exitError{"blkid", 2, ""}
		}
		return "DEVNAME=" + last + "\n" + f.signature() + "\n", nil
	case "mkfs.ext4", "mkfs.xfs":
		if f.signature() != "" {
			f.t.Errorf("%s over %s", args[0], f.signature())
		}
		f.halfFormat(args[0])
		f.writeDisk(0, map[string]string{"mkfs.ext4": "EXT4", "mkfs.xfs": "XFSB"}[args[0]])
		f.writeDisk(126, "\x00")
	case "mount":
		if disk := readText(f.root, testDevice); f.signature() != "TYPE="+args[2] || disk[126] != 0 || strings.Contains(disk, "never been mounted") {
			f.t.Errorf("mount of an unfinished file system")
		}
		f.addMount("253:0", last, args[2], map[bool]string{true: "ro", false: "rw"}[strings.HasPrefix(args[4], "ro,")])
	case "umount":
		if f.open > 0 && !slices.Contains(args, "-l") {
			return "", &exitError{"umount", 32, "target is busy"}
		}
		f.setMounts(slices.DeleteFunc(f.mounts, func(line string) bool {
			return strings.Contains(line, " "+last+" ") || strings.Contains(line, " "+last+"/")
		}))
	}
	return "", nil
}

func (f *fake) attach(s Spec) *Attachment {
	f.t.Helper()
	a, err := f.m.Attach(f.t.Context(), s)
	f.must(err)
	return a
}

// reconcile returns the error of the volume.
func (f *fake) reconcile() error {
	f.t.Helper()
	reports, err := f.m.Reconcile(f.t.Context())
	f.must(err)
	for _, r := range reports {
		err = errors.Join(err, r.Err)
	}
	return err
}

// expect checks the state, and the last digit of the address of each path that is up.
func (f *fake) expect(state State, paths string) *Attachment {
	f.t.Helper()
	a, err := f.m.Show(testNAA)
	f.must(err)
	got := ""
	for _, p := range a.Paths {
		if p.Up {
			got += p.Portal[8:9]
		}
	}
	if a.State != state || got != paths {
		f.must(fmt.Errorf("%s (%s) with paths %q, want %s with %q", a.State, a.Problem, got, state, paths))
	}
	return a
}

func (f *fake) expectError(err, want error) {
	f.t.Helper()
	if !errors.Is(err, want) {
		f.must(fmt.Errorf("got %q, want %q", fmt.Sprint(err), want.Error()))
	}
}

// expectClean checks that nothing of the volume is left on the host.
func (f *fake) expectClean() {
	f.t.Helper()
	files := slices.Concat(listDir(f.m.dir), listDir(f.root, "etc/iscsi/ifaces"), listDir(f.root, "etc/iscsi/nodes"),
		listDir(f.m.hostPath(guestDir)))
	if len(f.sessions) > 0 || f.mapped || f.claimed || f.users() > 0 || len(files) > 0 {
		f.must(fmt.Errorf("left: sessions %v, map %t, WWID %t, mounts %v, files %v", f.sessions, f.mapped, f.claimed, f.mounts, files))
	}
}
