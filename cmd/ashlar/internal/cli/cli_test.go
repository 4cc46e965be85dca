package cli

import (
	"bytes"
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/adminapi"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// run runs "ashlar ARGS" and returns what it printed.
func run(t *testing.T, meta string, args ...string) (stdout, stderr string, err error) {
	t.Helper()
	root := &cobra.Command{Use: "ashlar", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(Commands()...)
	ExplainUsageErrors(root)
	var out, errs bytes.Buffer
	root.SetOut(&out)
	root.SetErr(&errs)
	root.SetArgs(append(args, "--meta", meta))
	err = root.ExecuteContext(t.Context())
	return out.String(), errs.String(), err
}

func TestVolumeCommands(t *testing.T) {
	f, meta := metatest.ServeCluster(t)
	out, _, err := run(t, meta, "volume", "create", "v", "--size", "4GiB", "--block-size", "4096", "-o", "json")
	if err != nil {
		t.Fatal(err)
	}
	q := f.Asked()[0].(*metav1.CreateVolumeRequest)
	if q.GetName() != "v" || q.GetSize() != 4<<30 || q.GetLogicalBlock() != 4096 || q.GetChunkSize() != 0 {
		t.Errorf("asked for %v", q)
	}
	const want = `{
  "id": 7,
  "name": "v",
  "state": "active",
  "size_bytes": 4294967296,
  "allocated_bytes": 8192,
  "snapshots": 0,
  "snapshot_bytes": 0,
  "logical_block_bytes": 512,
  "chunk_size_bytes": 16777216,
  "stripe_unit_bytes": 16777216,
  "stripe_count": 1,
  "naa": "6001",
  "serial": "s",
  "access_generation": 2,
  "created_unix_ms": 5,
  "mapped_to": [
    "iqn.x/0"
  ],
  "stalled": "",
  "ranges": [
    {
      "first_chunk": 0,
      "chunks": 256,
      "copysets": [
        3,
        1
      ]
    }
  ],
  "attachments": [
    {
      "initiator": "iqn.h",
      "initiator_id": 1,
      "epoch": 4,
      "gateway": "g",
      "since_unix_ms": 6,
      "moves": 1
    }
  ],
  "base": null,
  "work": null,
  "limit": null
}
`
	if out != want {
		t.Errorf("got %s", out)
	}
	out, _, err = run(t, meta, "volume", "list")
	if err != nil || out != "NAME  SIZE  ALLOCATED  STATE   MAPPED TO\nv     4GiB  8KiB       active  iqn.x/0\n" {
		t.Errorf("list: %v\n%s", err, out)
	}
	if out, _, err = run(t, meta, "volume", "rename", "v", "w"); err != nil || !strings.Contains(out, "Name:           w\n") {
		t.Errorf("rename: %v\n%s", err, out)
	}
	if out, _, err = run(t, meta, "volume", "delete", "v"); err != nil || out != "volume v deleted\n" {
		t.Errorf("delete: %v\n%s", err, out)
	}
	if _, _, err = run(t, meta, "volume", "create", "v", "--size", "4GB"); err == nil || !strings.Contains(err.Error(), "write 4GiB") {
		t.Errorf("got %v", err)
	}
	if _, _, err = run(t, meta, "volume", "create", "v"); err == nil || err.Error() != "--size is missing: ashlar volume create NAME --size SIZE" {
		t.Errorf("got %v", err)
	}
	if _, errs, err := run(t, meta, "volume", "create", "v", "--size", "1024"); err != nil || !strings.Contains(errs, "the volume is only 1024 bytes") {
		t.Errorf("%v, stderr %q", err, errs)
	}
	if _, _, err = run(t, meta, "volume", "list", "-o", "xml"); err == nil || !strings.Contains(err.Error(), "table or json") {
		t.Errorf("got %v", err)
	}
}

func TestTargetCommands(t *testing.T) {
	f, meta := metatest.ServeCluster(t)
	dir := t.TempDir()
	secret, mutual := filepath.Join(dir, "s"), filepath.Join(dir, "m")
	for name, text := range map[string]string{secret: "0123456789ab\r\n", mutual: "ba9876543210", filepath.Join(dir, "e"): "\n"} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	out, _, err := run(t, meta, "target", "allow", "iqn.x", "--initiator", "iqn.h", "--chap-user", "u", "--chap-secret-file", secret,
		"--mutual-user", "m", "--mutual-secret-file", mutual)
	if err != nil {
		t.Fatal(err)
	}
	i := askedOf[*metav1.AllowInitiatorRequest](f)[0].GetInitiator()
	if i.GetChapSecret() != "0123456789ab" || i.GetMutualSecret() != "ba9876543210" || i.GetName() != "iqn.h" {
		t.Errorf("asked for %v", i)
	}
	if strings.Contains(out, "never shown") || !strings.Contains(out, "(mutual CHAP, users u and m, the old secret is still valid)") || !strings.Contains(out, "* (no authentication)") ||
		!strings.Contains(out, "v (read-only)") {
		t.Errorf("shown: %s", out)
	}
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"--chap-user", "u"}, "requires both a user and a secret"},
		{[]string{"--chap-secret-file", secret}, "requires both a user and a secret"},
		{[]string{"--chap-user", "u", "--chap-secret-file", filepath.Join(dir, "none")}, "--chap-secret-file"},
		{[]string{"--chap-user", "u", "--chap-secret-file", filepath.Join(dir, "e")}, "is empty"},
	} {
		_, _, err := run(t, meta, append([]string{"target", "allow", "iqn.x", "--initiator", "iqn.h"}, c.args...)...)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v: %v", c.args, err)
		}
	}
	if _, _, err = run(t, meta, "target", "map", "iqn.x", "--lun", "3", "--volume", "v", "--read-only"); err != nil {
		t.Fatal(err)
	}
	if q := f.Asked()[len(f.Asked())-1].(*metav1.MapLUNRequest); q.GetLun() != 3 || q.GetVolume() != "v" || !q.GetReadOnly() {
		t.Errorf("asked for %v", q)
	}
	for _, format := range []string{"table", "json"} {
		out, errs, err := run(t, meta, "target", "unmap", "iqn.x", "--lun", "3", "-o", format)
		if err != nil || !strings.Contains(errs, "gateway g2 (last heard of 3s ago) has not confirmed the change") {
			t.Errorf("a gateway that is pending: %v %q", err, errs)
		}
		if !strings.Contains(errs, "copysets [3 7] have not received the change") {
			t.Errorf("copysets that are pending: %q", errs)
		}
		if strings.Contains(out, `"pending_gateways"`) != (format == "json") || strings.Contains(out, `"pending_copysets"`) != (format == "json") {
			t.Errorf("shown as %s: %s", format, out)
		}
	}
	if out, _, err = run(t, meta, "target", "list", "-o", "json"); err != nil || out != "[]\n" {
		t.Errorf("an empty list: %v %q", err, out)
	}
	if out, _, err = run(t, meta, "target", "show", "iqn.x", "-o", "json"); err != nil || strings.Contains(out, "never shown") {
		t.Errorf("%v %s", err, out)
	}
}

func TestSessionCommands(t *testing.T) {
	f, meta := metatest.ServeCluster(t)
	out, _, err := run(t, meta, "session", "list", "--target", "iqn.x", "--initiator", "iqn.h", "--gateway", "g", "--keys")
	if err != nil {
		t.Fatal(err)
	}
	if q := f.Asked()[0].(*metav1.ListSessionsRequest); q.GetTarget() != "iqn.x" || q.GetInitiator() != "iqn.h" || q.GetGateway() != "g" {
		t.Errorf("asked for %v", q)
	}
	for _, want := range []string{"10.0.0.1:5, 10.0.0.1:6", "3/128", "1GiB", "InitialR2T=No MaxConnections=4", "ABORTED"} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not in: %s", want, out)
		}
	}
	out, _, err = run(t, meta, "session", "list", "-o", "json")
	if err != nil || !strings.Contains(out, `"data_digest": "CRC32C"`) || !strings.Contains(out, `"MaxConnections": "4"`) {
		t.Errorf("%v %s", err, out)
	}
	out, _, err = run(t, meta, "target", "show", "iqn.x")
	if err != nil || !strings.Contains(out, "1000 commands (3/128 in flight, 7 failed, 1 aborted), 1GiB read, 4KiB written") {
		t.Errorf("%v %s", err, out)
	}
}

func TestAllowOptionsAndRedirect(t *testing.T) {
	f, meta := metatest.ServeCluster(t)
	dir := t.TempDir()
	secret, old := filepath.Join(dir, "s"), filepath.Join(dir, "o")
	for name, text := range map[string]string{secret: "0123456789ab\n", old: "0123456789cd\n"} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := run(t, meta, "target", "allow", "iqn.x", "--initiator", "iqn.h", "--chap-user", "u", "--chap-secret-file", secret,
		"--chap-old-secret-file", old, "--long-secrets"); err != nil {
		t.Fatal(err)
	}
	q := askedOf[*metav1.AllowInitiatorRequest](f)[0]
	if q.GetInitiator().GetChapSecret() != "0123456789ab" || q.GetInitiator().GetChapOldSecret() != "0123456789cd" || !q.GetLongSecrets() {
		t.Errorf("asked for %v", q)
	}
	out, _, err := run(t, meta, "target", "redirect", "iqn.x", "--gateway", "g", "--to", "b:3260", "--permanent")
	if err != nil || !strings.Contains(out, "from gateway g to b:3260, permanently") || !strings.Contains(out, "from every gateway to c:3260, temporarily") {
		t.Errorf("%v, shown: %s", err, out)
	}
	r := askedOf[*metav1.RedirectTargetRequest](f)[0]
	if d := r.GetRedirect(); r.GetIqn() != "iqn.x" || d.GetGateway() != "g" || d.GetAddress() != "b:3260" || !d.GetPermanent() {
		t.Errorf("asked for %v", r)
	}
	if _, _, err := run(t, meta, "target", "redirect", "iqn.x", "--off"); err != nil {
		t.Fatal(err)
	}
	if d := askedOf[*metav1.RedirectTargetRequest](f)[1].GetRedirect(); d.GetAddress() != "" || d.GetGateway() != "" {
		t.Errorf("asked for %v", d)
	}
	for _, args := range [][]string{{}, {"--off", "--to", "b:3260"}} {
		if _, _, err := run(t, meta, append([]string{"target", "redirect", "iqn.x"}, args...)...); err == nil || !strings.Contains(err.Error(), "--off") {
			t.Errorf("%v: %v", args, err)
		}
	}
}

// TestEmptyValues: a flag whose absence means all, or nothing asked for, is not left out by a shell variable that is not set.
func TestEmptyValues(t *testing.T) {
	f, meta := metatest.ServeCluster(t)
	for line, want := range map[string]string{
		"volume unbind v --from=": "--from is empty: specify a value or omit the flag",
		"target allow iqn.x --initiator h --chap-user= --chap-secret-file=": "--chap-secret-file is empty: specify a value or omit the flag",
		"target redirect iqn.x --to a:1 --gateway=":                         "--gateway is empty: specify a value or omit the flag",
	} {
		if _, _, err := run(t, meta, strings.Fields(line)...); err == nil || err.Error() != want {
			t.Errorf("%s: %v", line, err)
		}
	}
	if _, _, err := run(t, meta, "volume", "delete", ""); err == nil || err.Error() != "an argument is empty: ashlar volume delete NAME" {
		t.Errorf("got %v", err)
	}
	if len(f.Asked()) > 0 {
		t.Errorf("asked for %v", f.Asked())
	}
	if _, _, err := run(t, meta, "session", "list", "--gateway="); err != nil {
		t.Error(err)
	}
}

func TestErrors(t *testing.T) {
	f, meta := metatest.ServeCluster(t)
	f.Err = status.Error(codes.FailedPrecondition, `volume "v" is mapped as iqn.x/0: unmap it first`)
	_, _, err := run(t, meta, "volume", "delete", "v")
	if err == nil || err.Error() != `volume "v" is mapped as iqn.x/0: unmap it first` {
		t.Errorf("got %v", err)
	}
	if status.Code(err) != codes.FailedPrecondition {
		t.Errorf("the cause is lost: %v", status.Code(err))
	}
	l, lerr := net.Listen("tcp", "127.0.0.1:0")
	if lerr != nil {
		t.Fatal(lerr)
	}
	gone := l.Addr().String()
	l.Close()
	_, _, err = run(t, gone, "volume", "list", "--timeout", "300ms")
	if err == nil || !strings.Contains(err.Error(), gone) || !strings.Contains(err.Error(), "See --meta and ASHLAR_META") {
		t.Errorf("got %v", err)
	}
	if _, _, err = run(t, "nonsense", "volume", "list"); err == nil || !strings.Contains(err.Error(), "expected HOST:PORT") {
		t.Errorf("got %v", err)
	}
}

// TestBinding: a volume that is bound says so when it is deleted, and when other targets have it too.
func TestBinding(t *testing.T) {
	f, meta := metatest.ServeCluster(t)
	own := adminapi.BindingTarget(metatest.Volume)
	f.Volume = &metav1.Volume{Name: "v", Naa: metatest.Volume.GetNaa(), MappedTo: []string{own + "/0", "iqn.x/0"}}
	f.Target = &metav1.Target{Iqn: own, Luns: []*metav1.LUN{{}}, Initiators: []*metav1.Initiator{{Name: "iqn.h"}}}
	if _, _, err := run(t, meta, "volume", "delete", "v"); err == nil || err.Error() != "volume v is bound to a host: unbind it first (ashlar volume unbind v)" {
		t.Errorf("got %v", err)
	}
	_, errs, err := run(t, meta, "volume", "bind", "v", "--to", "iqn.h")
	if err != nil || !strings.HasPrefix(errs, "volume v is also mapped as iqn.x/0: ") || strings.Count(errs, "\n") != 1 {
		t.Errorf("%v, stderr %q", err, errs)
	}
	alone := func() bool {
		for _, q := range slices.Backward(f.Asked()) {
			if a, ok := q.(*metav1.AllowInitiatorRequest); ok {
				return a.GetAlone()
			}
		}
		return false
	}
	if !alone() {
		t.Error("a second host could be let in at the same moment")
	}
	if _, errs, err = run(t, meta, "volume", "bind", "v", "--to", "iqn.h", "--shared"); err != nil || errs != "" || alone() {
		t.Errorf("%v, stderr %q", err, errs)
	}
	f.Target.Initiators = append(f.Target.Initiators, &metav1.Initiator{Name: "iqn.other"})
	out, _, err := run(t, meta, "volume", "unbind", "v", "--from", "iqn.h", "-o", "json")
	var left unboundOut
	if err != nil || json.Unmarshal([]byte(out), &left) != nil || !slices.Equal(left.Initiators, []string{"iqn.other"}) || left.Unbound != "iqn.h" {
		t.Errorf("%v: %s", err, out)
	}
	f.Gone = true
	if out, _, err = run(t, meta, "volume", "unbind", "v"); err != nil || out != "binding of volume v deleted\n" {
		t.Errorf("with another administrator: %v, %s", err, out)
	}
}

// TestSilentServer: a command names the metaserver that takes the connection and does not answer, on stderr only.
func TestSilentServer(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	// The commands only wait, so they run concurrently regardless of -test.parallel.
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, line := range []string{"volume list", "volume delete v", "chunkserver drain 1", "copyset verify 1", "cluster status -o json"} {
		wg.Go(func() {
			out, errs, err := run(t, l.Addr().String(), append(strings.Fields(line), "--timeout", "3s")...)
			if want := "waiting for a metaserver: " + l.Addr().String() + " does not answer\n"; errs != want || out != "" {
				t.Errorf("%s: stderr %q, want %q; stdout %q", line, errs, want, out)
			}
			if status.Code(err) != codes.DeadlineExceeded {
				t.Errorf("%s: got %v", line, err)
			}
		})
	}
}

// leaves returns the verbs below a command.
func leaves(c *cobra.Command) []*cobra.Command {
	if !c.HasSubCommands() {
		return []*cobra.Command{c}
	}
	var out []*cobra.Command
	for _, l := range c.Commands() {
		out = append(out, leaves(l)...)
	}
	return out
}

// TestLeaves: the verbs work below a command that brings nothing.
func TestLeaves(t *testing.T) {
	t.Setenv(MetaEnv, "m:1,m:2")
	for _, c := range Commands() {
		for _, leaf := range leaves(c) {
			// These need no cluster, or their token names it.
			if c.Name() == "context" || slices.Contains([]string{"machine join", "machine upgrade", "chunkserver init", "cluster recover-etcd", "backup extract", "backup extract-metadata", "host list"}, leaf.CommandPath()) {
				continue
			}
			for _, flag := range []string{"meta", "output", "timeout"} {
				if leaf.Flags().Lookup(flag) == nil {
					t.Errorf("%s has no --%s of its own", leaf.CommandPath(), flag)
				}
			}
			if got := leaf.Flags().Lookup("meta").DefValue; got != "m:1,m:2" {
				t.Errorf("%s: --meta is %q", leaf.CommandPath(), got)
			}
		}
	}
}

func TestSanitizeText(t *testing.T) {
	for _, c := range []struct {
		z    *metav1.Sanitize
		want string
	}{
		{nil, ""},
		{&metav1.Sanitize{Size: 1 << 30, Done: 1 << 29}, "unmaps, 50 % done"},
		{&metav1.Sanitize{Size: 1 << 30, Passes: 2, Done: 1 << 29}, "overwrites 2 times, 25 % done"},
		{&metav1.Sanitize{Size: 1 << 30, Passes: 1, Failed: true}, "overwrites 1 times, 0 % done, failed: "},
	} {
		if got := sanitizeText(c.z); !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%v: %q", c.z, got)
		}
	}
}
