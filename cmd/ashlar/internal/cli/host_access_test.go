package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/adminapi"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// askedOf returns the requests of one type that a cluster has received.
func askedOf[Q any](f *metatest.Cluster) (out []Q) {
	for _, m := range f.Asked() {
		if q, ok := m.(Q); ok {
			out = append(out, q)
		}
	}
	return out
}

// TestOmittedFlagsKeepCHAP: no request is sent that a metaserver of an earlier release would take for a removal.
func TestOmittedFlagsKeepCHAP(t *testing.T) {
	for _, line := range []string{"target allow iqn.x --initiator IQN.h", "volume bind v --to IQN.h --shared --commands esxi"} {
		f, meta := metatest.ServeCluster(t)
		out, errs, err := run(t, meta, strings.Fields(line)...)
		if err != nil || len(askedOf[*metav1.AllowInitiatorRequest](f))+len(askedOf[*metav1.BindVolumeRequest](f)) > 0 {
			t.Errorf("%s: %v, asked for %v", line, err, f.Asked())
		}
		if strings.HasPrefix(line, "target") && !strings.Contains(out, "mutual CHAP, users u and m") || strings.Contains(errs, "no longer") {
			t.Errorf("%s: %q, %q", line, out, errs)
		}

		_, errs, err = run(t, meta, strings.Fields(line+" --no-chap")...)
		sent := askedOf[*metav1.AllowInitiatorRequest](f) // the cluster lacks BindVolume
		if err != nil || len(sent) != 1 || !sent[0].GetReplaceCredentials() || !strings.Contains(errs, "CHAP is no longer required for: IQN.h") {
			t.Errorf("%s --no-chap: %v, %q, asked for %v", line, err, errs, sent)
		}
		_, _, err = run(t, meta, strings.Fields(line+" --no-chap --chap-user u")...)
		if err == nil || !strings.Contains(err.Error(), "--no-chap removes all credentials") {
			t.Errorf("%s with both flags: %v", line, err)
		}
	}
}

// TestCommandsWithKeptCHAP: the commands use the credentials that the host has, not those of the flags.
func TestCommandsWithKeptCHAP(t *testing.T) {
	out, errs, err := run(t, metatest.Serve(t, binder{}), "volume", "bind", "v", "--to", "iqn.1", "--shared", "--commands", "esxi")
	if err != nil || !strings.Contains(out, "--authname=anna") || !strings.Contains(errs, `the target's user "m"`) {
		t.Errorf("%v, %q, %q", err, out, errs)
	}
}

// TestLostMutualCHAP: a metaserver of an earlier release removes the mutual credentials when it gets a new secret.
func TestLostMutualCHAP(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("0123456789ab"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, errs, err := run(t, metatest.Serve(t, binder{}), "volume", "bind", "v", "--to", "iqn.1", "--shared", "--chap-user", "u", "--chap-secret-file", secret)
	if err != nil || !strings.Contains(errs, "lost its mutual CHAP credentials") {
		t.Errorf("%v, %q", err, errs)
	}
}

// TestSeveralHosts: a repeated flag acts on each host once.
func TestSeveralHosts(t *testing.T) {
	want := []string{"iqn.a", "iqn.b"}
	for _, c := range []struct{ command, flag string }{
		{"target allow iqn.x", "--initiator"}, {"target deny iqn.x", "--initiator"}, {"volume bind v --shared", "--to"}, {"volume unbind v", "--from"},
	} {
		f, meta := metatest.ServeCluster(t)
		f.Target = &metav1.Target{Iqn: "iqn.x", Luns: []*metav1.LUN{{}}, Initiators: []*metav1.Initiator{{Name: "iqn.a"}, {Name: "iqn.b"}, {Name: "iqn.c"}}}
		out, _, err := run(t, meta, append(strings.Fields(c.command), c.flag, "iqn.a", c.flag, "iqn.b", c.flag, "IQN.A", "-o", "json")...)
		var got []string
		for _, q := range askedOf[*metav1.AllowInitiatorRequest](f) {
			got = append(got, q.GetInitiator().GetName())
		}
		for _, q := range askedOf[*metav1.DenyInitiatorRequest](f) {
			got = append(got, q.GetInitiator())
		}
		if err != nil || !slices.Equal(got, want) || !json.Valid([]byte(out)) {
			t.Errorf("%s: %v, asked for %v, printed %s", c.command, err, got, out)
		}
		var bindings []adminapi.Binding
		if c.flag == "--to" && (json.Unmarshal([]byte(out), &bindings) != nil || len(bindings) != 2 || bindings[1].Initiator != "iqn.b") {
			t.Errorf("%s: %s", c.command, out)
		}
	}
}

// TestSeveralHostsRefused: a mistake in the flags changes nothing, and an unknown host does not stop the others.
func TestSeveralHostsRefused(t *testing.T) {
	f, meta := metatest.ServeCluster(t)
	for line, want := range map[string]string{
		"volume bind v --to iqn.a --to iqn.b":  "add --shared",
		"volume unbind v --from iqn.h --from=": "--from is empty",
	} {
		_, _, err := run(t, meta, strings.Fields(line)...)
		if err == nil || !strings.Contains(err.Error(), want) || len(f.Asked()) > 0 {
			t.Errorf("%s: %v, asked for %v", line, err, f.Asked())
		}
	}
	_, _, err := run(t, meta, "volume", "unbind", "v", "--from", "iqn.typo", "--from", "iqn.h")
	const want = "the command has failed for 1 of 2 hosts\niqn.typo: volume v is not bound to iqn.typo"
	if err == nil || err.Error() != want || len(askedOf[*metav1.DenyInitiatorRequest](f)) != 1 {
		t.Errorf("%v, asked for %v", err, f.Asked())
	}
}
