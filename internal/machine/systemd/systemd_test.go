package systemd

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
)

func TestNotify(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	if err := Notify("READY=1"); err != nil {
		t.Errorf("outside a service: %v", err)
	}
	socket := fmt.Sprint("@ashlar-notify-test-", os.Getpid())
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	t.Setenv("NOTIFY_SOCKET", socket)
	if err := Notify("READY=1"); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 64)
	if n, err := manager.Read(got); err != nil || string(got[:n]) != "READY=1" {
		t.Errorf("%q, %v", got[:n], err)
	}
}

func TestDropIn(t *testing.T) {
	dirs, writable, err := writableDirs([]string{"/srv/ashlar/disk-1", "/srv/d.2", `/.a "b" 5%`})
	if err != nil {
		t.Fatal(err)
	}
	_, got, _ := strings.Cut(dropIn(dirs, writable, false), "\n")
	const want = `[Unit]
After=\x2ea\x20\x22b\x22\x205\x25.mount
After=srv-ashlar-disk\x2d1.mount
After=srv-ashlar.mount
After=srv-d.2.mount
After=srv.mount
Before=open-iscsi.service iscsi.service remote-fs-pre.target
[Service]
ReadWritePaths="-/srv/ashlar/disk-1"
ReadWritePaths="-/srv/d.2"
ReadWritePaths="-/.a \"b\" 5%%"
`
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if got := dropIn(dirs, writable, true); strings.Contains(got, "Before=") {
		t.Errorf("with a disk on the network, this order is a cycle:\n%s", got)
	}
}

func TestHasRebootJob(t *testing.T) {
	const stop = "1201 ashlar.service         stop  running\n1180 shutdown.target        start waiting\n"
	for jobs, want := range map[string]bool{
		stop + "1090 reboot.target          start waiting": true,
		stop + "1090 kexec.target           start waiting": true,
		stop + "1090 soft-reboot.target     start waiting": true,
		stop + "1090 poweroff.target        start waiting": false,
		stop + "1090 halt.target            start waiting": false,
		stop + "1090 reboot.target          stop  waiting": false,
		"1201 ashlar.service restart running":              false,
		"":                                                 false,
	} {
		if got := hasRebootJob(jobs); got != want {
			t.Errorf("%q: %v", jobs, got)
		}
	}
}
