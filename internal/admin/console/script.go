package console

import (
	"archive/zip"
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/hosts/hostscript"
)

// scriptSystem returns the system in the field "system". Its default is the one that the names of the hosts suggest.
func (v *visit) scriptSystem(t *metav1.Target) *hostscript.System {
	if s := hostscript.FindSystem(v.Field("system")); s != nil && s.HasScript() {
		return s
	}
	for _, i := range t.GetInitiators() {
		switch {
		case strings.HasPrefix(i.GetName(), "iqn.1998-01.com.vmware:"):
			return hostscript.FindSystem("esxi")
		case strings.HasPrefix(i.GetName(), "iqn.1991-05.com.microsoft:"):
			return hostscript.FindSystem("windows")
		}
	}
	return hostscript.FindSystem("linux")
}

func (v *visit) script(ctx context.Context, t *metav1.Target) (*hostscript.Script, error) {
	return hostscript.ForTarget(ctx, v.admin, v.trust, t, hostscript.Request{System: v.scriptSystem(t), Host: v.scriptHost(t)})
}

// scriptHost returns the host in the field "host". Its default is all hosts, or the first one if each has its own script.
func (v *visit) scriptHost(t *metav1.Target) string {
	if v.Field("host") == "" && hostscript.NeedsHost(t) {
		return t.GetInitiators()[0].GetName()
	}
	return v.Field("host")
}

// scriptPage shows the script that attaches the hosts of a target. It is not refreshed, because the metaserver records
// each reading of a secret in the audit log.
func scriptPage(ctx context.Context, v *visit) (data, error) {
	t, err := v.target(ctx)
	if err != nil {
		return nil, err
	}
	systems := slices.DeleteFunc(slices.Clone(hostscript.Systems), func(s hostscript.System) bool { return !s.HasScript() })
	out := data{"Target": t, "Systems": systems, "System": v.scriptSystem(t), "Host": v.scriptHost(t), "NeedsHost": hostscript.NeedsHost(t)}
	if len(t.GetInitiators()) == 0 {
		return out, nil
	}
	if !v.Changes() && slices.ContainsFunc(t.GetInitiators(), (*metav1.Initiator).GetChapGenerated) {
		out["Withheld"] = true // the metaserver would refuse the secrets, and record that
		return out, nil
	}
	s, err := v.script(ctx, t)
	if _, isStatus := status.FromError(err); !isStatus {
		v.Error = sentence(err)
		return out, nil
	}
	out["Script"] = s
	return out, err
}

// sendScript sends the script as a file, or with the field "all" each host's in an archive.
func sendScript(ctx context.Context, v *visit) error {
	ctx, cancel := context.WithTimeout(ctx, actionTimeout)
	defer cancel()
	t, err := v.target(ctx)
	if err != nil {
		return err
	}
	if v.Field("all") != "" {
		return sendScripts(ctx, v, t)
	}
	s, err := v.script(ctx, t)
	if err != nil {
		return err
	}
	d := &download{w: v.w, name: s.FileName, contentType: "application/octet-stream"}
	_, _ = io.WriteString(d, s.Text) // fails only if the browser is gone
	return nil
}

func sendScripts(ctx context.Context, v *visit, t *metav1.Target) error {
	scripts, err := hostscript.ForEachHost(ctx, v.admin, v.trust, t, hostscript.Request{System: v.scriptSystem(t)})
	if err != nil {
		return err
	}
	archive := zip.NewWriter(&download{w: v.w, name: "scripts.zip", contentType: "application/zip"})
	for _, s := range scripts {
		header := &zip.FileHeader{Name: s.FileName, Method: zip.Deflate, Modified: time.Now()}
		header.SetMode(0o600)
		if file, err := archive.CreateHeader(header); err == nil {
			_, _ = io.WriteString(file, s.Text)
		}
	}
	_ = archive.Close() // writes fail only if the browser is gone
	return nil
}
