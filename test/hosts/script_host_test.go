//go:build e2e

package hosts

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/esxipath"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// The host's other storage, which is only a row in each list. A command that would change it fails the test.
const otherTarget, otherAddress = "iqn.1992-08.com.example:array", "192.0.2.99"

// hostLogin is a stored login, or what a session has logged in with.
type hostLogin struct {
	target, portal string
	chap           chapOf
}

type hostDisk struct {
	lun                  uint16
	naa, serial, product string
}

type hostSession struct {
	hostLogin
	isid  [6]byte
	conn  *initiator.Session // nil while it cannot reconnect
	disks []hostDisk
}

func (s *hostSession) id() string { return hex.EncodeToString(s.isid[:]) }

// scriptHost is an ESXi or Windows host whose commands are stand-ins, and whose sessions are real. As on those systems, a
// session keeps the credentials with which it was made.
type scriptHost struct {
	t    *testing.T
	name string
	// routes leads from the portals that the host can reach to those of the gateways.
	routes map[string]string
	// shell runs a file, with the variables in env. prelude has the stand-ins, which send each call to command.
	shell   []string
	env     []string
	prelude string
	command func(words []string) (string, error)

	// oneISID gives all sessions the same ISID, which needs to be unique only within a portal group.
	oneISID bool

	stored          []hostLogin
	sessions        []*hostSession
	logins, logouts int
}

func newScriptHost(t *testing.T, name string, routes map[string]string, prelude string, shell ...string) *scriptHost {
	testenv.Need(t, shell[0])
	h := &scriptHost{t: t, name: name, routes: routes, prelude: prelude, shell: shell}
	t.Cleanup(h.disconnect)
	return h
}

// run runs a script. It must print want, and fail exactly if fails is set.
func (h *scriptHost) run(script string, fails bool, want string, env ...string) {
	h.t.Helper()
	prelude, err := os.ReadFile(filepath.Join("testdata", h.prelude))
	e2e.Must(h.t, err)
	file := filepath.Join(h.t.TempDir(), h.prelude)
	e2e.Must(h.t, os.WriteFile(file, append(prelude, strings.TrimPrefix(script, "#Requires -RunAsAdministrator")...), 0o600))
	calls, callsOut, err := os.Pipe()
	e2e.Must(h.t, err)
	defer calls.Close()
	repliesIn, replies, err := os.Pipe()
	e2e.Must(h.t, err)
	defer replies.Close()

	ctx, cancel := context.WithTimeout(h.t.Context(), 10*time.Minute)
	defer cancel()
	var out strings.Builder
	c := exec.CommandContext(ctx, h.shell[0], append(h.shell[1:], file)...)
	c.Env = slices.Concat(os.Environ(), h.env, env, []string{"POWERSHELL_TELEMETRY_OPTOUT=1", "POWERSHELL_UPDATECHECK=Off"})
	c.Stdout, c.Stderr = &out, &out
	c.ExtraFiles = []*os.File{callsOut, repliesIn}
	e2e.Must(h.t, c.Start())
	callsOut.Close()
	repliesIn.Close()
	// A call is a line of words, separated by tabs. The reply ends with a line that has the exit status.
	for lines := bufio.NewScanner(calls); lines.Scan(); {
		words := strings.Split(lines.Text(), "\t")
		if strings.Contains(lines.Text(), otherTarget) || strings.Contains(lines.Text(), otherAddress) {
			h.t.Errorf("the script touches other storage: %q", words)
		}
		if reply, err := h.command(words); err != nil {
			fmt.Fprintf(replies, "%v\nexit 1\n", err)
		} else {
			fmt.Fprintf(replies, "%s\nexit 0\n", reply)
		}
	}
	err = c.Wait()
	if strings.Contains(out.String(), ": not found") {
		h.t.Errorf("the script needs a program that the host lacks:\n%s", out.String())
	}
	if (err != nil) != fails || !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
		h.t.Fatalf("the script ends with %v; want failure: %t, and %q\n%s", err, fails, want, out.String())
	}
}

func (h *scriptHost) dial(s *hostSession) error {
	portal, ok := h.routes[s.portal]
	if !ok {
		return errors.New("no route to host")
	}
	session, err := initiator.Dial(h.t.Context(), initiator.Config{
		Portal: portal, Target: s.target, Name: h.name, ISID: s.isid, ChapUser: s.chap.user, ChapSecret: s.chap.secret, LoginTimeout: e2e.ToolMax,
	})
	if err != nil {
		return err
	}
	if s.conn != nil {
		s.conn.Close()
	}
	s.conn = session
	return nil
}

func (h *scriptHost) logIn(l hostLogin) (*hostSession, error) {
	h.logins++
	s := &hostSession{hostLogin: l, isid: [6]byte{0, 2, 0x3d, 0, byte(h.logins >> 8), byte(h.logins)}}
	if h.oneISID {
		s.isid = [6]byte{0, 2, 0x3d, 0, 0, 1}
	}
	if err := h.dial(s); err != nil {
		return nil, err
	}
	h.scan(s)
	h.sessions = append(h.sessions, s)
	return s, nil
}

// logOut ends a session. Each of its disks must stay readable through another one.
func (h *scriptHost) logOut(s *hostSession) {
	h.logouts++
	h.sessions = slices.DeleteFunc(h.sessions, func(other *hostSession) bool { return other == s })
	if s.conn == nil {
		return
	}
	s.conn.Logout(h.t.Context())
	for _, d := range s.disks {
		if !slices.ContainsFunc(h.sessions, func(other *hostSession) bool { return h.reads(other, d) }) {
			h.t.Errorf("the script has ended the last path to %s, at %s", d.naa, s.portal)
		}
	}
}

// send runs a command. Like an initiator, it reconnects if the gateway has closed the connection, as a slow one does.
func (h *scriptHost) send(s *hostSession, lun uint16, length int, cdb ...byte) (data []byte, err error) {
	for range 30 {
		err = e2e.Retry(func() (err error) {
			data, err = e2e.Command(h.t, s.conn.Unit(lun), length, nil, cdb...)
			return err
		})
		var status *initiator.StatusError
		if err == nil || errors.As(err, &status) {
			break
		}
		time.Sleep(time.Second)
		_ = h.dial(s) // if it fails, so does the next command
	}
	return data, err
}

func (h *scriptHost) reads(s *hostSession, d hostDisk) bool {
	if s.conn == nil || !slices.Contains(s.disks, d) {
		return false
	}
	_, err := h.send(s, d.lun, 512, 0x28, 0, 0, 0, 0, 0, 0, 0, 1)
	return err == nil
}

// scan finds the disks of a session with REPORT LUNS and INQUIRY.
func (h *scriptHost) scan(s *hostSession) {
	if s.conn == nil {
		return
	}
	ask := func(lun uint16, cdb ...byte) []byte {
		data, err := h.send(s, lun, 255, cdb...)
		e2e.Must(h.t, err)
		return data
	}
	s.disks = nil
	for entry := range slices.Chunk(ask(0, 0xa0, 0, 0, 0, 0, 0, 0, 0, 0, 255)[8:], 8) {
		d := hostDisk{lun: binary.BigEndian.Uint16(entry)}
		standard := ask(d.lun, 0x12, 0, 0, 0, 255)
		if standard[0] != 0 { // no disk
			continue
		}
		d.product = strings.TrimSpace(string(standard[16:32]))
		d.serial = string(ask(d.lun, 0x12, 1, 0x80, 0, 255)[4:])
		designators := ask(d.lun, 0x12, 1, 0x83, 0, 255)[4:]
		for designators[1]&0x3f != 3 { // the NAA of the logical unit
			designators = designators[4+designators[3]:]
		}
		d.naa = hex.EncodeToString(designators[4 : 4+designators[3]])
		s.disks = append(s.disks, d)
	}
}

func (h *scriptHost) disconnect() {
	for _, s := range h.sessions {
		if s.conn != nil {
			s.conn.Close()
			s.conn = nil
		}
	}
}

// reconnect drops all connections, as the restart of a switch does.
func (h *scriptHost) reconnect() {
	h.disconnect()
	for _, s := range h.sessions {
		if h.dial(s) != nil {
			s.disks = nil
		}
	}
}

func (h *scriptHost) reboot() {
	h.disconnect()
	h.sessions = nil
	h.logInStored()
}

// logInStored makes a session for each stored login that has none.
func (h *scriptHost) logInStored() {
	for _, l := range h.stored {
		if !slices.ContainsFunc(h.sessions, func(s *hostSession) bool { return s.portal == l.portal }) {
			_, _ = h.logIn(l) // the host has one path less
		}
	}
}

// wantPaths checks the portals of the sessions that can read all their disks.
func (h *scriptHost) wantPaths(when string, disks int, portals ...string) {
	h.t.Helper()
	var got []string
	for _, s := range h.sessions {
		if len(s.disks) == disks && !slices.ContainsFunc(s.disks, func(d hostDisk) bool { return !h.reads(s, d) }) {
			got = append(got, s.portal)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(portals))) {
		h.t.Fatalf("%s, the host has %d disks through %v, want %v", when, disks, got, portals)
	}
}

// wantLastingPaths is wantPaths now, after a reconnect, and after a reboot.
func (h *scriptHost) wantLastingPaths(when string, disks int, portals ...string) {
	h.t.Helper()
	h.wantPaths(when, disks, portals...)
	h.reconnect()
	h.wantPaths(when+" and a reconnect", disks, portals...)
	h.reboot()
	h.wantPaths(when+" and a reboot", disks, portals...)
	if len(h.stored) != len(portals) {
		h.t.Fatalf("%s, the host has stored %v", when, h.stored)
	}
}

func newESXi(t *testing.T, name string, routes map[string]string) *scriptHost {
	testenv.Need(t, "busybox")
	path := esxipath.New(t, "busybox")
	h := newScriptHost(t, name, routes, "esxcli.sh", filepath.Join(path, "sh"))
	h.env = []string{"PATH=" + path}
	h.command = h.esxcli
	return h
}

// esxcli has the options and the output of VMware's documentation.
func (h *scriptHost) esxcli(args []string) (string, error) {
	var words []string
	option := map[string]string{}
	for _, a := range args {
		if name, value, ok := strings.Cut(a, "="); ok {
			option[name] = value
		} else {
			words = append(words, a)
		}
	}
	at := slices.IndexFunc(h.stored, func(l hostLogin) bool { return l.target == option["--name"] && l.portal == option["--address"] })
	switch command := strings.Join(words, " "); {
	case command == "iscsi software get":
		return "true", nil
	case command == "iscsi adapter list":
		return "Adapter  Driver     State\n-------  ---------  ------\nvmhba64  iscsi_vmk  online", nil
	case command == "storage nmp satp rule list":
		return "VMW_SATP_ALUA  ASHLAR  user  tpgs_on  VMW_PSP_RR", nil
	case command == "storage core path list":
		return h.esxiPaths(), nil
	case option["--adapter"] != "vmhba64":
	case command == "iscsi adapter get":
		return "vmhba64\n   Name: " + h.name + "\n   Driver Name: iscsi_vmk", nil
	case command == "iscsi adapter target portal list":
		out := "Adapter  Target  IP  Port  Tpgt\nvmhba64  " + otherTarget + "  " + otherAddress + "  3260  1"
		for _, l := range h.stored {
			out += "\nvmhba64  " + l.target + "  " + strings.Replace(l.portal, ":", "  ", 1) + "  1"
		}
		return out, nil
	case command == "iscsi session list", command == "iscsi session connection list":
		return h.esxiSessions(), nil
	case command == "iscsi adapter discovery statictarget add" && at < 0:
		h.stored = append(h.stored, hostLogin{target: option["--name"], portal: option["--address"]})
		return "", nil
	case command == "iscsi adapter discovery statictarget remove" && at >= 0:
		h.stored = slices.Delete(h.stored, at, at+1)
		return "", nil
	case command == "iscsi adapter target portal auth chap set" && at >= 0:
		if option["--direction"] == "uni" {
			h.stored[at].chap = chapOf{option["--authname"], option["--secret"]}
		}
		return "", nil
	case command == "iscsi session remove":
		for _, s := range slices.Clone(h.sessions) {
			if s.target == option["--name"] && s.id() == option["--isid"] {
				h.logOut(s)
			}
		}
		return "", nil
	case command == "storage core adapter rescan":
		for _, s := range h.sessions {
			h.scan(s)
		}
		h.logInStored()
		return "", nil
	}
	h.t.Errorf("esxcli %q is not valid", args)
	return "", errors.ErrUnsupported
}

// esxiSessions has the fields of sessions and those of connections.
func (h *scriptHost) esxiSessions() string {
	const block = "vmhba64,%[1]s,%[2]s\n   Adapter: vmhba64\n   Target: %[1]s\n   ISID: %[2]s\n" +
		"   AuthenticationMethod: %[3]s\n   ConnectionAddress: %[4]s\n   State: %[5]s\n\n"
	out := fmt.Sprintf(block, otherTarget, "00023d000001", "none", otherAddress, "logged_in")
	for _, s := range h.sessions {
		address, _, _ := strings.Cut(s.portal, ":")
		method, state := "chap", "logged_in"
		if s.chap.user == "" {
			method = "none"
		}
		if s.conn == nil {
			state = "xpt_wait"
		}
		out += fmt.Sprintf(block, s.target, s.id(), method, address, state)
	}
	return out
}

func (h *scriptHost) esxiPaths() string {
	const block = "   Device: naa.%[1]s\n   Device Display Name: iSCSI Disk (naa.%[1]s)\n   Adapter: vmhba64\n   LUN: %[2]d\n   State: active\n" +
		"   Adapter Identifier: %[3]s\n   Target Identifier: %[4]s,%[5]s,t,1\n\n"
	out := fmt.Sprintf(block, "600a0980", 0, h.name, "00023d000001", otherTarget)
	for _, s := range h.sessions {
		for _, d := range s.disks {
			out += fmt.Sprintf(block, d.naa, d.lun, h.name, s.id(), s.target)
		}
	}
	return out
}

// windowsHost adds MPIO, which has claimed the other storage by its vendor and product.
type windowsHost struct {
	*scriptHost
	// MPIO claims the supported products at Update-MPIOClaimedHW, unless that needsRestart.
	supported, claimed []string
	needsRestart       bool
	discovery          []string
	// numbers has a key for each disk number.
	numbers []string
	role    clusterRole
}

// clusterRole is how Get-Disk shows the shared disks of a failover cluster on one of its nodes.
type clusterRole string

const (
	ownsAllDisks clusterRole = ""
	// A node that owns no disk gets them without a number, or not at all.
	disksWithoutNumber clusterRole = "without a number"
	disksNotListed     clusterRole = "not listed"
)

func newWindows(t *testing.T, name string, routes map[string]string) *windowsHost {
	h := &windowsHost{scriptHost: newScriptHost(t, name, routes, "cmdlets.ps1", "pwsh", "-NoProfile", "-NonInteractive", "-File")}
	h.command = func(words []string) (string, error) {
		result, err := h.cmdlet(words[0], words[1:])
		text, _ := json.Marshal(result)
		return string(text), err
	}
	return h
}

type object = map[string]any

func portalObject(portal, addressKey, portKey string) object {
	address, port, _ := strings.Cut(portal, ":")
	return object{addressKey: address, portKey: json.Number(port)}
}

// cmdlet carries out a call of testdata/cmdlets.ps1 that changes the host.
func (h *windowsHost) cmdlet(name string, args []string) ([]object, error) {
	session := func() *hostSession {
		return h.sessions[slices.IndexFunc(h.sessions, func(s *hostSession) bool { return s.id() == args[0] })]
	}
	switch name {
	case "support":
		h.supported = append(h.supported, args[0])
	case "claim":
		if !h.needsRestart {
			h.claimed = slices.Clone(h.supported)
		}
	case "rescan":
		for _, s := range h.sessions {
			h.scan(s)
		}
	case "discover":
		if h.routes[args[0]] == "" {
			return nil, errors.New("no route to host")
		}
		h.discovery = append(h.discovery, args[0])
	case "undiscover":
		h.discovery = slices.DeleteFunc(h.discovery, func(portal string) bool { return portal == args[0] })
	case "connect": // target, portal, user, secret, multipath, persistent
		if !slices.Contains(h.discovery, args[1]) || len(h.sessions) > 0 && args[4] != "True" {
			return nil, errors.New("the target is unknown, or has already been logged in")
		}
		s, err := h.logIn(hostLogin{args[0], args[1], chapOf{args[2], args[3]}})
		if err != nil {
			return nil, err
		}
		if args[5] == "True" {
			h.stored = append(h.stored, s.hostLogin)
		}
		return []object{sessionObject(s)}, nil
	case "register": // session, user, secret
		h.stored = append(h.stored, hostLogin{session().target, session().portal, chapOf{args[1], args[2]}})
	case "unregister": // target, portal
		at := slices.IndexFunc(h.stored, func(l hostLogin) bool { return l.target == args[0] && l.portal == args[1] })
		h.stored = slices.Delete(h.stored, at, at+1)
	case "disconnect":
		h.logOut(session())
	case "disks":
		return h.disks(session()), nil
	default:
		return h.list(name), nil
	}
	return nil, nil
}

func (h *windowsHost) list(name string) (list []object) {
	switch name {
	case "initiator":
		list = []object{{"NodeAddress": h.name}}
	case "hardware":
		list = []object{{"VendorId": "NETAPP  ", "ProductId": "LUN C-Mode      "}}
		for _, product := range h.supported {
			list = append(list, object{"VendorId": "ASHLAR  ", "ProductId": fmt.Sprintf("%-16s", product)})
		}
	case "portals":
		for _, portal := range append([]string{otherAddress + ":3260"}, h.discovery...) {
			list = append(list, portalObject(portal, "TargetPortalAddress", "TargetPortalPortNumber"))
		}
	case "stored":
		for _, l := range append([]hostLogin{{target: otherTarget, portal: otherAddress + ":3260"}}, h.stored...) {
			list = append(list, object{
				"InitiatorInstance": `ROOT\ISCSIPRT\0000_0`, "InitiatorPortNumber": 1, "TargetName": l.target, "TargetPortal": portalObject(l.portal, "Address", "Port"),
			})
		}
	case "sessions":
		list = []object{{"TargetNodeAddress": otherTarget, "SessionIdentifier": otherTarget, "IsConnected": false}}
		for _, s := range h.sessions {
			list = append(list, sessionObject(s))
		}
	case "drives":
		for _, s := range h.sessions {
			for _, d := range s.disks {
				number, bus := h.drive(s, d)
				list = append(list, object{"Index": number, "SerialNumber": d.serial, "PNPDeviceID": bus + `\DISK&VEN_ASHLAR`})
			}
		}
	case "devices":
		for _, s := range h.sessions {
			var devices []object
			for _, d := range s.disks {
				number, _ := h.drive(s, d)
				devices = append(devices, object{"DeviceNumber": number})
			}
			list = append(list, object{"SessionId": s.id(), "Devices": devices})
		}
	default:
		h.t.Errorf("%s is no call", name)
	}
	return list
}

func sessionObject(s *hostSession) object {
	o := object{"TargetNodeAddress": s.target, "SessionIdentifier": s.id(), "IsConnected": s.conn != nil, "AuthenticationType": "NONE"}
	if s.chap.user != "" {
		o["AuthenticationType"] = "ONEWAYCHAP"
	}
	if s.conn != nil {
		o["Connection"] = portalObject(s.portal, "TargetAddress", "TargetPortNumber")
	}
	return o
}

// disks has the fields of Get-Disk.
func (h *windowsHost) disks(s *hostSession) (list []object) {
	if h.role == disksNotListed {
		return nil
	}
	for _, d := range s.disks {
		disk := object{"Number": nil, "UniqueId": strings.ToUpper(d.naa)}
		if h.role == ownsAllDisks {
			disk["Number"], _ = h.drive(s, d)
		}
		list = append(list, disk)
	}
	return list
}

// drive returns the number and the bus of a disk's device. Without MPIO, each path is a device.
func (h *windowsHost) drive(s *hostSession, d hostDisk) (number int, bus string) {
	key, bus := d.naa+s.id(), "SCSI"
	if slices.Contains(h.claimed, d.product) {
		key, bus = d.naa, "MPIO"
	}
	if !slices.Contains(h.numbers, key) {
		h.numbers = append(h.numbers, key)
	}
	return slices.Index(h.numbers, key), bus
}
