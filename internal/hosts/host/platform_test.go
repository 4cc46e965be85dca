package host

import (
	"os"
	"strings"
	"testing"
	"time"
)

// took returns the duration of an operation.
func took(op func()) time.Duration {
	began := time.Now()
	op()
	return time.Since(began)
}

// TestSilentGateway: whoever waits for a device does not wait for a gateway that is silent. The repair does.
func TestSilentGateway(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		f.delay = map[string]time.Duration{f.portals[0]: time.Hour}
		s := f.spec()
		s.Persistent = true
		for _, step := range []struct {
			name string
			op   func()
		}{
			{"the first attach", func() { f.attach(s) }},
			{"a repeated attach", func() { f.attach(s) }},
			{"the restore after a reboot", func() {
				f.reboot()
				f.must(f.reconcile())
			}},
		} {
			if d := took(step.op); d != slowGrace {
				t.Errorf("%s took %v", step.name, d)
			}
			f.expect(Degraded, "2")
		}
		f.delay[f.portals[0]] = discoverTimeout / 2
		f.must(f.reconcile())
		f.expect(Healthy, "12")

		f.delay[f.portals[0]] = time.Hour // its session does not show that yet
		if d := took(func() { f.attach(s) }); d != slowGrace {
			t.Errorf("an attach just after the loss took %v", d)
		}
	})
}

func TestSlowGatewayIsUsed(t *testing.T) {
	t.Run("all are slow", func(t *testing.T) {
		simulate(t, func(_ *testing.T, f *fake) {
			f.delay = map[string]time.Duration{f.portals[0]: 3 * time.Second, f.portals[1]: 8 * time.Second}
			f.attach(f.spec())
			f.expect(Healthy, "12")
		})
	})
	t.Run("the fast one gives no path", func(t *testing.T) {
		simulate(t, func(_ *testing.T, f *fake) {
			f.delay = map[string]time.Duration{f.portals[1]: 8 * time.Second}
			f.hook = func(call string, run func() (string, error)) (string, error) {
				if strings.Contains(call, f.portals[0]) && strings.Contains(call, "--login") {
					return "", &exitError{"iscsiadm", 8, "connection timed out"}
				}
				return run()
			}
			f.attach(f.spec())
			f.expect(Degraded, "2")
		})
	})
}

// TestGuest: no login happens before udev knows the guest's disk, also after a reboot.
func TestGuest(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		began := time.Now()
		f.hook = func(call string, run func() (string, error)) (string, error) {
			hidden := exists(f.m.hostPath(guestDir), "mpath-3"+testNAA) && readText(f.m.hostPath(guestRulesFile)) != ""
			if strings.Contains(call, "--login") && (!hidden || time.Since(began) < udevReload) {
				t.Errorf("a login after %v; hidden: %t", time.Since(began), hidden)
			}
			return run()
		}
		s := f.spec()
		s.Guest = true
		s.Persistent = true
		f.attach(s)
		old := time.Now().Add(-udevReload)
		f.must(os.Chtimes(f.m.hostPath(guestRulesFile), old, old))
		if d := took(func() { f.attach(f.spec()) }); d != 0 {
			t.Errorf("with the rules in place, an attach took %v", d)
		}
		if text := readText(f.root, nodeFile(s.Target, f.portals[0])); !strings.Contains(text, "node.startup = manual") {
			t.Errorf("open-iscsi logs in at boot:\n%s", text)
		}
		f.reboot()
		began = time.Now()
		f.must(f.reconcile())
		if a := f.expect(Healthy, "12"); !a.Guest {
			t.Errorf("%+v", a)
		}
		f.must(f.detach(false))
		f.expectClean()

		// Other volumes belong to the host, and have the state file of release 0.3.0.
		f.hook = nil
		f.attach(f.spec())
		if len(listDir(f.m.hostPath(guestDir))) > 0 || strings.Contains(readText(f.m.stateFile(testNAA)), `"guest"`) {
			t.Error("a volume of the host is hidden")
		}
	})
}

// TestDaemonsWithoutDmsetup: on Talos, only the driver's image has that tool.
func TestDaemonsWithoutDmsetup(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		f.daemonsLack = "dmsetup"
		f.attach(f.spec())
		f.must(f.detach(false))
		f.expectClean()
		f.attach(f.spec())
		f.open = 1
		f.expectError(f.detach(false), ErrInUse)
		f.must(f.detach(true))
		if !f.dead || f.count("dmsetup") != f.count("--noudevsync") {
			t.Errorf("dead: %t, after\n%s", f.dead, strings.Join(f.calls, "\n"))
		}
	})
}

// TestUnknownDatabase: if the records are out of reach, the secret is not passed to iscsiadm instead.
func TestUnknownDatabase(t *testing.T) {
	simulate(t, func(t *testing.T, f *fake) {
		f.hook = func(_ string, run func() (string, error)) (string, error) {
			out, err := run()
			f.remove("etc/iscsi")
			return out, err
		}
		err := f.attachError(f.spec())
		f.expectError(err, ErrMissing)
		if f.count(testSecret) > 0 || !strings.Contains(err.Error(), "symbolic link") {
			t.Errorf("%v after\n%s", err, strings.Join(f.calls, "\n"))
		}
		f.expectClean()
	})
}
