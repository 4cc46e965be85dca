// Package hostcmd joins the two halves of "ashlar host": a volume's binding in the cluster, and its attachment on this
// host (internal/hosts/host). Flags and output are in package cli.
package hostcmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

// DefaultStateDir is not below /var/lib/ashlar, where the daemons' user could write to it.
const DefaultStateDir = "/var/lib/ashlar-host"

// callTimeout bounds the calls that a command can do without.
const callTimeout = 15 * time.Second

// manager is the part of *host.Manager that is used here.
type manager interface {
	Check(context.Context) error
	Attach(context.Context, host.Spec) (*host.Attachment, error)
	Detach(context.Context, string, host.DetachOptions) error
	Show(string) (*host.Attachment, error)
	List() ([]*host.Attachment, error)
}

// Host is this host.
type Host struct {
	// Name is the host's name in bindings.
	Name string
	// Note is the note of its bindings; see MachineNote.
	Note    string
	Manager manager
	// Admin is nil if there are no credentials. NoAdmin then says why.
	Admin   metav1.AdminClient
	NoAdmin error
}

// MachineNote returns a text that distinguishes this machine's bindings from those of another machine with the same name,
// and from those of the CSI driver.
func MachineNote() string {
	id, _ := os.ReadFile("/etc/machine-id") // without one, only the name counts
	sum := sha256.Sum256(append([]byte("ashlar host "), id...))
	return fmt.Sprintf("ashlar host attach, machine %x", sum[:6])
}

// AttachOptions are the options of Attach. They are explained at host.Spec.
type AttachOptions struct {
	Shared, Persistent, Guest bool
	Mount                     *host.Mount
	// Portals are used before those that the cluster lists.
	Portals []string
}

func bindingOf(v *metav1.Volume, name string) *metav1.Binding {
	i := slices.IndexFunc(v.GetBindings(), func(b *metav1.Binding) bool { return strings.EqualFold(b.GetHost(), name) })
	if i < 0 {
		return nil
	}
	return v.GetBindings()[i]
}

// Attach binds a volume to the host and attaches it. If that fails, it removes a binding that it has created.
func (h *Host) Attach(ctx context.Context, volume string, o AttachOptions) (*host.Attachment, error) {
	if err := h.Manager.Check(ctx); err != nil {
		return nil, err
	}
	v, err := h.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: volume})
	if err != nil {
		return nil, err
	}
	naa := hex.EncodeToString(v.GetNaa())
	before := bindingOf(v, h.Name)
	if err := h.checkOwner(v, before); err != nil {
		return nil, err
	}
	r, err := h.Admin.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: "naa:" + naa, Host: h.Name, Shared: o.Shared, Note: h.Note})
	if err != nil {
		return nil, err
	}
	b, c := r.GetBinding(), r.GetCredentials()
	s := host.Spec{
		Name: r.GetVolume(), NAA: naa, Host: b.GetHost(), Binding: b.GetNumber(), Target: b.GetTarget(), Initiator: b.GetInitiator(),
		CHAP:   host.CHAP{User: c.GetChapUser(), Secret: c.GetChapSecret(), MutualUser: c.GetMutualUser(), MutualSecret: c.GetMutualSecret()},
		Shared: b.GetShared(), Persistent: o.Persistent, Guest: o.Guest, Mount: o.Mount,
	}
	for _, address := range o.Portals {
		s.Portals = append(s.Portals, host.Portal{Address: address})
	}
	for _, p := range r.GetPortals() {
		s.Portals = append(s.Portals, host.Portal{Gateway: p.GetGateway(), Address: p.GetAddress()})
	}
	a, err := h.Manager.Attach(ctx, s)
	if err == nil {
		return a, nil
	}
	if left, _ := h.Manager.Show(naa); left != nil && left.Binding == b.GetNumber() || before.GetNumber() == b.GetNumber() {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	if failed := h.unbind(ctx, naa, b); failed != nil {
		return nil, fmt.Errorf("%w\nThe volume may still be bound to this host. To unbind it: ashlar host detach %s", err, volume)
	}
	return nil, err
}

// checkOwner refuses to take over the binding of another machine or program that has this host's name, or to attach a
// volume under a second name.
func (h *Host) checkOwner(v *metav1.Volume, b *metav1.Binding) error {
	a, _ := h.Manager.Show(hex.EncodeToString(v.GetNaa()))
	if a != nil && !strings.EqualFold(a.Host, h.Name) && bindingOf(v, a.Host) != nil {
		return fmt.Errorf("volume %s is attached under the host name %s: specify --host %[2]s, or detach it first", v.GetName(), a.Host)
	}
	if b.GetNote() == "" || b.GetNote() == h.Note {
		return nil
	}
	return fmt.Errorf("volume %s is bound to another machine or program with the host name %s (%q): "+
		"detach it there, or revoke its access with: ashlar volume unbind %[1]s --from %[2]s", v.GetName(), b.GetHost(), b.GetNote())
}

func (h *Host) unbind(ctx context.Context, naa string, b *metav1.Binding) error {
	_, err := h.Admin.UnbindVolume(ctx, &metav1.UnbindVolumeRequest{
		Volume: "naa:" + naa, Host: b.GetHost(), Number: b.GetNumber(), Confirmed: new(true), // the binding is this host's own
	})
	return err
}

// Find returns the attachment that an argument names: a volume's name, naa:HEX, a device or a mount point. It asks the
// cluster only if no attachment matches. If the volume is not attached, only Name and NAA are set.
func (h *Host) Find(ctx context.Context, arg string) (*host.Attachment, error) {
	all, err := h.Manager.List()
	if err != nil {
		return nil, err
	}
	naa, isNAA := strings.CutPrefix(strings.ToLower(arg), "naa:")
	found := slices.DeleteFunc(slices.Clone(all), func(a *host.Attachment) bool {
		byNAA := isNAA && a.NAA == naa
		byPath := a.Device == arg || a.MountPoint == filepath.Clean(arg)
		return a.Name != arg && !byNAA && !byPath
	})
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return nil, fmt.Errorf("several attached volumes have had the name %s: specify naa:%s or naa:%s", arg, found[0].NAA, found[1].NAA)
	case isNAA:
		return &host.Attachment{Name: arg, NAA: naa}, nil
	case filepath.IsAbs(arg):
		return nil, fmt.Errorf(`%s is not the device or mount point of a volume: see "ashlar host list"`, arg)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	v, err := h.show(ctx, arg)
	if err != nil {
		return nil, fmt.Errorf(`volume %s is not attached to this host (see "ashlar host list"), and was not found in the cluster: %s`,
			arg, status.Convert(err).Message())
	}
	naa = hex.EncodeToString(v.GetNaa())
	if i := slices.IndexFunc(all, func(a *host.Attachment) bool { return a.NAA == naa }); i >= 0 { // it was renamed
		return all[i], nil
	}
	return &host.Attachment{Name: v.GetName(), NAA: naa}, nil
}

func (h *Host) show(ctx context.Context, volume string) (*metav1.Volume, error) {
	if h.Admin == nil {
		return nil, h.NoAdmin
	}
	return h.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: volume})
}

// Detached is the result of Detach. The command prints it as JSON.
type Detached struct {
	Volume string `json:"volume"`
	NAA    string `json:"naa"`
	Host   string `json:"host"`
	// Unbound reports whether the cluster has confirmed that the host has no binding. If not, UnbindError says why.
	Unbound     bool   `json:"unbound"`
	UnbindError string `json:"unbind_error"`
}

// Detach detaches a volume and then unbinds it. A cluster that cannot be reached is not an error.
func (h *Host) Detach(ctx context.Context, arg string, force bool) (*Detached, error) {
	a, err := h.Find(ctx, arg)
	if err != nil {
		return nil, err
	}
	out := &Detached{Volume: a.Name, NAA: a.NAA, Host: cmp.Or(a.Host, h.Name)}
	err = h.Manager.Detach(ctx, a.NAA, host.DetachOptions{Force: force, Then: func() {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		v, err := h.show(ctx, "naa:"+a.NAA)
		if b := bindingOf(v, out.Host); b != nil && (b.GetNote() == h.Note || a.Binding != 0 && b.GetNumber() == a.Binding) {
			err = h.unbind(ctx, a.NAA, b)
		} else if b != nil {
			err = errors.New("its binding belongs to another machine or program with this host's name")
		}
		out.Unbound = err == nil
		if status.Code(err) == codes.NotFound {
			out.UnbindError = "the cluster has no such volume"
		} else if err != nil {
			out.UnbindError = status.Convert(err).Message()
		}
	}})
	return out, err
}

// Portals returns the portals of the gateways that are up, or nil if the cluster cannot be reached or lacks the volume.
func (h *Host) Portals(ctx context.Context, naa string) (portals []host.Portal) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout/3)
	defer cancel()
	if _, err := h.show(ctx, "naa:"+naa); err != nil {
		return nil
	}
	r, _ := h.Admin.ListGateways(ctx, &metav1.ListGatewaysRequest{})
	for _, g := range r.GetGateways() {
		for _, address := range g.GetPortals() {
			if g.GetUp() {
				portals = append(portals, host.Portal{Gateway: g.GetName(), Address: address})
			}
		}
	}
	return portals
}
