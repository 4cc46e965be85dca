package host

import (
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
)

// Errors that callers can test for with errors.Is. The message of a returned error is more specific.
var (
	// ErrInvalid means that a Spec or an NAA is malformed.
	ErrInvalid = errors.New("invalid argument")
	// ErrNotAttached means that the volume is not attached to this host.
	ErrNotAttached = errors.New("not attached")
	// ErrInUse means that the device is mounted or open.
	ErrInUse = errors.New("in use")
	// ErrStale means that the device is in use under an earlier binding. Its cached writes must not reach the volume, so
	// it has to be detached by force before it can be attached again.
	ErrStale = errors.New("in use under an earlier binding")
	// ErrConflict means that the volume or the mount point is already set up in a different way.
	ErrConflict = errors.New("conflicts with the present state")
	// ErrContent means that the volume does not have the requested file system, and may not be formatted.
	ErrContent = errors.New("unexpected content")
	// ErrBlank is the ErrContent of a blank volume that was not to be formatted.
	ErrBlank = fmt.Errorf("%w: no file system", ErrContent)
	// ErrMissing means that iscsid, multipathd or a tool is missing.
	ErrMissing = errors.New("missing software")
	// ErrNoPath means that no gateway accepts a login, or that all paths are down.
	ErrNoPath = errors.New("no path")
)

// kindError is one of the errors above, with a message of its own.
type kindError struct {
	kind error
	text string
}

func (e *kindError) Error() string { return e.text }
func (e *kindError) Unwrap() error { return e.kind }

func errorf(kind error, format string, args ...any) error {
	return &kindError{kind, fmt.Sprintf(format, args...)}
}

// Spec describes a volume, and how to attach it.
type Spec struct {
	// Name is the volume's name, for messages and lists.
	Name string `json:"name"`
	// NAA identifies the volume, in 32 lower-case hex digits.
	NAA string `json:"naa"`
	// Host and Binding are the host name and the number of the binding. A different number, initiator or secret than at the
	// last Attach means that another host may have used the volume in between.
	Host    string `json:"host"`
	Binding uint64 `json:"binding"`
	// Target and Initiator are iSCSI names. Target ends with a dot and the NAA, and has the volume as LUN 0.
	Target    string `json:"target"`
	Initiator string `json:"initiator"`
	CHAP      CHAP   `json:"chap"`
	// Portals are the addresses of the gateways, best first.
	Portals []Portal `json:"portals"`
	// Shared means that other hosts may use the volume too. It can then be mounted only with the option "ro".
	Shared bool `json:"shared"`
	// Persistent restores the attachment after a reboot. A later Attach without it does not turn it off.
	Persistent bool `json:"persistent"`
	// Guest means that the volume is the disk of a virtual machine or a pod, so this host must not activate its partitions,
	// volume groups or RAID arrays. A later Attach without it does not turn it off.
	Guest bool `json:"guest,omitempty"`
	// Mount, unless it is nil, mounts the volume. A later Attach without it keeps the mount.
	Mount *Mount `json:"mount,omitempty"`
}

// CHAP holds the credentials of a login. An empty User means no CHAP, and an empty MutualUser no mutual CHAP.
type CHAP struct {
	User         string `json:"user"`
	Secret       string `json:"secret"`
	MutualUser   string `json:"mutual_user"`
	MutualSecret string `json:"mutual_secret"`
}

// Format keeps the secrets out of formatted text.
func (c CHAP) Format(f fmt.State, _ rune) { _, _ = fmt.Fprintf(f, "CHAP(%s)", c.User) }

// Portal is an address of a gateway.
type Portal struct {
	// Gateway is the same for all portals of one gateway. If it is empty, the portal counts as a gateway of its own.
	Gateway string `json:"gateway"`
	// Address is HOST:PORT.
	Address string `json:"address"`
}

// FileSystems are the types that Mount.Type accepts. The first is the default for a blank volume.
var FileSystems = []string{"ext4", "xfs"}

// Mount describes the file system of a volume.
type Mount struct {
	// Dir is the mount point, an absolute path. It is created if it is missing.
	Dir string `json:"dir"`
	// Type is one of FileSystems. Empty accepts whichever of them the volume has.
	Type string `json:"type"`
	// Format creates the file system if the volume is blank and Options does not have "ro".
	Format bool `json:"format"`
	// FormatOptions are further arguments of mkfs.
	FormatOptions []string `json:"format_options,omitempty"`
	// Options are mount options, such as "ro" or "noatime".
	Options []string `json:"options,omitempty"`
}

func (m *Mount) readOnly() bool {
	return slices.Contains(strings.Split(strings.Join(m.Options, ","), ","), "ro")
}

var (
	naaPattern  = regexp.MustCompile(`^[0-9a-f]{32}$`)
	namePattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(iqn|eui|naa)\.[^\s/,]{1,219}$`) })
	hostPattern = regexp.MustCompile(`^[0-9A-Za-z:][0-9A-Za-z:._-]*$`)
	portPattern = regexp.MustCompile(`^[1-9][0-9]{0,4}$`)
)

func checkNAA(naa string) error {
	if !naaPattern.MatchString(naa) {
		return errorf(ErrInvalid, "%q is not an NAA: expected 32 lower-case hex digits", naa)
	}
	return nil
}

// sameBinding reports whether two specs belong to one binding.
func (s *Spec) sameBinding(o *Spec) bool {
	return s.Binding == o.Binding && s.Target == o.Target && s.Initiator == o.Initiator && s.CHAP == o.CHAP
}

// validate checks everything that becomes a file name, an argument or a line of a node record.
func (s *Spec) validate() error {
	if err := checkNAA(s.NAA); err != nil {
		return err
	}
	for _, name := range []string{s.Target, s.Initiator} {
		if !namePattern().MatchString(name) || strings.ContainsFunc(name, unicode.IsControl) {
			return errorf(ErrInvalid, "%q is not an iSCSI name", name)
		}
	}
	if !isTargetOf(s.Target, s.NAA) {
		return errorf(ErrInvalid, "%s is not the target of volume naa:%s", s.Target, s.NAA)
	}
	c := s.CHAP
	for _, v := range []string{c.User, c.Secret, c.MutualUser, c.MutualSecret} {
		if len(v) > 255 || v != strings.TrimSpace(v) || strings.ContainsFunc(v, unicode.IsControl) {
			return errorf(ErrInvalid, "open-iscsi cannot store a CHAP user or secret with control characters, spaces at its ends or over 255 bytes")
		}
	}
	if (c.User == "") != (c.Secret == "") || (c.MutualUser == "") != (c.MutualSecret == "") || c.User == "" && c.MutualUser != "" {
		return errorf(ErrInvalid, "the CHAP credentials of volume %s are incomplete", s.Name)
	}
	if s.Mount == nil {
		return nil
	}
	return s.Mount.Validate(s.Shared)
}

// Validate checks the mount of a volume that is shared or not.
func (m *Mount) Validate(shared bool) error {
	if shared && !m.readOnly() {
		return errorf(ErrInvalid, "a shared volume can be mounted only read-only: ext4 and XFS are destroyed if two hosts write to them")
	}
	if !filepath.IsAbs(m.Dir) || filepath.Clean(m.Dir) == "/" {
		return errorf(ErrInvalid, "the mount point %q must be an absolute path other than /", m.Dir)
	}
	if m.Type != "" && !slices.Contains(FileSystems, m.Type) {
		return errorf(ErrInvalid, "the file system %q is not supported: choose %s", m.Type, strings.Join(FileSystems, " or "))
	}
	return nil
}

// usablePortals returns the portals that a host can connect to, in canonical form and without duplicates.
func usablePortals(portals []Portal) (out []Portal) {
	for _, p := range portals {
		name, port, err := net.SplitHostPort(p.Address)
		ip := net.ParseIP(name)
		if err != nil || !hostPattern.MatchString(name) || !portPattern.MatchString(port) || ip.IsUnspecified() {
			continue
		}
		if ip != nil {
			p.Address = net.JoinHostPort(ip.String(), port)
		}
		if p.Gateway == "" {
			p.Gateway = p.Address
		}
		if !slices.ContainsFunc(out, func(o Portal) bool { return o.Address == p.Address }) {
			out = append(out, p)
		}
	}
	return out
}

// State is the condition of an attachment.
type State string

// The states of an attachment.
const (
	// Healthy means that all paths are up.
	Healthy State = "healthy"
	// Degraded means that some paths are down. I/O continues.
	Degraded State = "degraded"
	// Failed means that I/O waits or fails: no path is up, or the device or its file system is not usable.
	Failed State = "failed"
	// Attaching and Detaching mean that the operation is running, or was interrupted.
	Attaching State = "attaching"
	Detaching State = "detaching"
	// Stale means that the attachment ended with the last reboot. Reconcile removes it.
	Stale State = "stale"
)

// Attachment is the present state of a volume on this host. It has no secrets. Commands print it as JSON.
type Attachment struct {
	Name       string `json:"volume"`
	NAA        string `json:"naa"`
	Host       string `json:"host"`
	Binding    uint64 `json:"binding"`
	Target     string `json:"target"`
	Initiator  string `json:"initiator"`
	Shared     bool   `json:"shared"`
	Persistent bool   `json:"persistent"`
	Guest      bool   `json:"guest"`
	// Device is the multipath device in /dev/mapper, and DeviceNumber its MAJOR:MINOR. Both are empty if there is none.
	Device       string `json:"device"`
	DeviceNumber string `json:"device_number"`
	Size         uint64 `json:"size_bytes"`
	// MountPoint and FileSystem are set while the volume is mounted at the Dir of its Mount.
	MountPoint string `json:"mount_point"`
	FileSystem string `json:"file_system"`
	// Mounts are all places at which the caller's mount namespace has the device or its file system, including bind mounts.
	Mounts []string `json:"mounts"`
	Paths  []Path   `json:"paths"`
	State  State    `json:"state"`
	// Problem explains a State other than Healthy.
	Problem string `json:"problem"`
}

// Path is an iSCSI session of an attachment.
type Path struct {
	Gateway string `json:"gateway"`
	Portal  string `json:"portal"`
	// Disk is the kernel's name of the path, such as sdb. Use only Attachment.Device for I/O.
	Disk string `json:"disk"`
	// Up reports whether the session is logged in, and its disk is running and part of the multipath device.
	Up bool `json:"up"`
}

// DetachOptions are the options of Detach.
type DetachOptions struct {
	// Force detaches a device that is in use. Its users get I/O errors, and their unwritten data can be lost.
	Force bool
	// Then, unless it is nil, is called after the device is gone, while the volume is still locked.
	Then func()
}

// Report is what Reconcile or Repair did for one volume.
type Report struct {
	Name string
	NAA  string
	// Actions are the changes, such as "added the path 192.0.2.31:3260".
	Actions []string
	// Err is what could not be repaired.
	Err error
}
