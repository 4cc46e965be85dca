package hostcmd

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

// fake is a cluster with the volume db, and a host.
type fake struct {
	metav1.AdminClient
	binding  *metav1.Binding
	attached *host.Attachment
	down     bool
	// failure is the result of Attach and Detach.
	failure error
}

func (f *fake) ShowVolume(context.Context, *metav1.ShowVolumeRequest, ...grpc.CallOption) (*metav1.Volume, error) {
	if f.down {
		return nil, status.Error(codes.Unavailable, "no metaserver")
	}
	v := &metav1.Volume{Name: "db", Naa: []byte{0x60}}
	if f.binding != nil {
		v.Bindings = append(v.Bindings, f.binding)
	}
	return v, nil
}

func (f *fake) BindVolume(_ context.Context, r *metav1.BindVolumeRequest, _ ...grpc.CallOption) (*metav1.BindVolumeReply, error) {
	if f.binding == nil {
		f.binding = &metav1.Binding{Host: r.GetHost(), Number: 2, Note: r.GetNote()}
	}
	return &metav1.BindVolumeReply{Volume: "db", Binding: f.binding}, nil
}

func (f *fake) UnbindVolume(_ context.Context, r *metav1.UnbindVolumeRequest, _ ...grpc.CallOption) (*metav1.UnbindVolumeReply, error) {
	if r.GetHost() == f.binding.GetHost() && r.GetNumber() == f.binding.GetNumber() {
		f.binding = nil
	}
	return &metav1.UnbindVolumeReply{}, nil
}

func (f *fake) Check(context.Context) error { return nil }

func (f *fake) Attach(_ context.Context, s host.Spec) (*host.Attachment, error) {
	if f.failure == nil {
		f.attached = &host.Attachment{Name: s.Name, NAA: s.NAA, Host: s.Host, Binding: s.Binding, MountPoint: "/srv/db"}
	}
	return f.attached, f.failure
}

func (f *fake) Detach(_ context.Context, _ string, o host.DetachOptions) error {
	if f.failure == nil {
		f.attached = nil
		o.Then()
	}
	return f.failure
}

func (f *fake) Show(string) (*host.Attachment, error) { return f.attached, nil }

func (f *fake) List() ([]*host.Attachment, error) {
	if f.attached == nil {
		return nil, nil
	}
	return []*host.Attachment{f.attached}, nil
}

func (f *fake) host() *Host { return &Host{Name: "one", Note: "ours", Manager: f, Admin: f} }

// TestFailedAttach: only a binding that the command has created is removed again.
func TestFailedAttach(t *testing.T) {
	for _, before := range []*metav1.Binding{nil, {Host: "one", Number: 1, Note: "ours"}} {
		f := &fake{binding: before, failure: host.ErrContent}
		if _, err := f.host().Attach(t.Context(), "db", AttachOptions{}); !errors.Is(err, host.ErrContent) || f.binding != before {
			t.Errorf("%v, and the binding is %v, want %v", err, f.binding, before)
		}
	}
}

// TestSameName: the binding of another machine with this host's name, or of the CSI driver, is neither used nor removed.
func TestSameName(t *testing.T) {
	f := &fake{binding: &metav1.Binding{Host: "ONE", Number: 1, Note: "theirs"}}
	if _, err := f.host().Attach(t.Context(), "db", AttachOptions{}); err == nil || !strings.Contains(err.Error(), "volume unbind db --from ONE") {
		t.Errorf("attach: %v", err)
	}
	if out, err := f.host().Detach(t.Context(), "db", true); err != nil || out.Unbound || f.binding == nil || f.attached != nil {
		t.Errorf("detach: %+v, %v, with the binding %v", out, err, f.binding)
	}
}

func TestDetach(t *testing.T) {
	f := &fake{}
	h := f.host()
	if _, err := h.Attach(t.Context(), "db", AttachOptions{}); err != nil {
		t.Fatal(err)
	}
	f.failure = host.ErrInUse
	if _, err := h.Detach(t.Context(), "db", false); !errors.Is(err, host.ErrInUse) || f.binding == nil {
		t.Errorf("in use: %v, with the binding %v", err, f.binding)
	}
	f.failure = nil
	f.down = true
	if out, err := h.Detach(t.Context(), "/srv/db/", false); err != nil || out.Unbound || out.UnbindError != "no metaserver" || f.attached != nil {
		t.Errorf("without the cluster: %+v, %v", out, err)
	}
	f.down = false
	if out, err := h.Detach(t.Context(), "db", false); err != nil || !out.Unbound || f.binding != nil {
		t.Errorf("repeated: %+v, %v, with the binding %v", out, err, f.binding)
	}
}
