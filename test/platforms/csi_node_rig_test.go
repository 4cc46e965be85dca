//go:build e2e

package platforms

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// Limits that guard against a hang: of a VM's life, of a command in it, and of a CSI call.
const (
	csiGuestMax   = 45 * time.Minute
	csiCommandMax = 10 * time.Minute
	csiCallMax    = 4 * time.Minute
)

// csiRig is a cluster with what its CSI drivers need.
type csiRig struct {
	cl         *cluster.Cluster
	dir        string // shared with the VMs
	controller csi.ControllerClient
}

func newCSIRig(t *testing.T, gateways int) *csiRig {
	t.Helper()
	r := &csiRig{cl: e2e.StartCluster(t, cluster.Options{Gateways: gateways, Volume: "demo=16MiB"}), dir: t.TempDir()}
	r.share(t, e2e.Binary(t), "ashlar")
	token := e2e.Admin(t, r.cl, "user", "create", "kubernetes", "--role", "operator", "--identity-dir", r.cl.Dir()+"/identity")
	e2e.Must(t, os.WriteFile(filepath.Join(r.dir, "token"), []byte(token), 0o600))
	return r
}

// share makes a program available to the VMs, as /mnt/NAME.
func (r *csiRig) share(t *testing.T, program, name string) {
	t.Helper()
	e2e.Tool(t, time.Minute, "cp", program, filepath.Join(r.dir, name))
}

// startController runs the controller on this machine.
func (r *csiRig) startController(t *testing.T) {
	t.Helper()
	endpoint := "unix://" + filepath.Join(filepath.Dir(r.cl.Dir()), "csi")
	cmd := exec.Command(e2e.Binary(t), "csi", "--controller", "--endpoint", endpoint, "--prefix", "k8s-",
		"--api", r.cl.Console(), "--token-file", filepath.Join(r.dir, "token"))
	var log strings.Builder
	cmd.Stderr = &log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	e2e.Must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("controller:\n%s", log.String()[max(0, log.Len()-4000):])
		}
	})
	r.controller = csi.NewControllerClient(dialCSIDriver(t, endpoint))
}

// dialCSIDriver returns a connection whose calls wait for the driver, for up to csiCallMax.
func dialCSIDriver(t *testing.T, target string, options ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	limit := func(ctx context.Context, method string, in, out any, cc *grpc.ClientConn, call grpc.UnaryInvoker, o ...grpc.CallOption) error {
		ctx, cancel := context.WithTimeout(ctx, csiCallMax)
		defer cancel()
		return call(ctx, method, in, out, cc, append(o, grpc.WaitForReady(true))...)
	}
	pause := backoff.Config{BaseDelay: 200 * time.Millisecond, Multiplier: 1, MaxDelay: 200 * time.Millisecond}
	conn, err := grpc.NewClient(target, append(options, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUnaryInterceptor(limit), grpc.WithConnectParams(grpc.ConnectParams{Backoff: pause, MinConnectTimeout: time.Minute}))...)
	e2e.Must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// csiGuest is a VM that runs guest/csi.sh.
type csiGuest struct {
	csi.NodeClient
	conn     *grpc.ClientConn
	name, id string
	qemu     int
	commands net.Conn
	replies  *bufio.Reader
	ended    chan struct{}
	// sent counts the bytes that were sent to the driver.
	sent atomic.Int64
}

type csiCountingConn struct {
	net.Conn
	written *atomic.Int64
}

func (c csiCountingConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.written.Add(int64(n))
	return n, err
}

// boot starts a VM with further options of vm/run.sh, and ends it with the test.
func (r *csiRig) boot(t *testing.T, name string, options ...string) *csiGuest {
	t.Helper()
	e2e.BuildVM(t)
	listen := func() (*net.TCPListener, string) {
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		e2e.Must(t, err)
		t.Cleanup(func() { l.Close() })
		return l, strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
	}
	commands, commandsPort := listen()
	relay, relayPort := listen()
	options = append(options, "--share", r.dir, "--timeout", strconv.Itoa(int(csiGuestMax.Seconds())))
	cmd := exec.Command(e2e.VMFile("run.sh"), append(options, e2e.VMFile("guest/csi.sh"), commandsPort, relayPort)...)
	var output strings.Builder
	cmd.Stdout = &output
	cmd.Stderr = &output
	cmd.WaitDelay = 10 * time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	began := time.Now()
	e2e.Must(t, cmd.Start())
	g := &csiGuest{name: name, ended: make(chan struct{})}
	go func() {
		_ = cmd.Wait()
		commands.Close()
		close(g.ended)
	}()
	t.Cleanup(func() {
		if t.Failed() && g.commands != nil {
			out, _ := g.try("tail -n 60 /run/csi/log; leftovers; dmesg | tail -n 40")
			t.Logf("%s:\n%s", name, out)
		}
		_ = cmd.Process.Signal(syscall.SIGTERM)
		<-g.ended
		if t.Failed() {
			t.Logf("console of %s:\n%s", name, output.String()[max(0, output.Len()-3000):])
		}
	})
	e2e.Must(t, commands.SetDeadline(time.Now().Add(e2e.VMMax)))
	var err error
	if g.commands, err = commands.Accept(); err != nil {
		t.Fatalf("%s did not start: %v", name, err)
	}
	t.Cleanup(func() {
		if !t.Failed() {
			g.commands.Close()
		}
	})
	g.replies, g.qemu = bufio.NewReader(g.commands), lastDescendant(t, cmd.Process.Pid)
	g.conn = dialCSIDriver(t, "passthrough:///localhost", grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
		if err := relay.SetDeadline(time.Now().Add(time.Second)); err != nil {
			return nil, err
		}
		conn, err := relay.Accept()
		return csiCountingConn{conn, &g.sent}, err
	}))
	g.NodeClient = csi.NewNodeClient(g.conn)
	t.Logf("%s is up after %v", name, time.Since(began).Round(time.Second))
	return g
}

// lastDescendant follows a chain of processes with one child each.
func lastDescendant(t *testing.T, pid int) int {
	t.Helper()
	for {
		out, _ := e2e.Try(t, time.Minute, "ps", "-o", "pid=", "--ppid", strconv.Itoa(pid))
		if strings.TrimSpace(out) == "" {
			return pid
		}
		child, err := strconv.Atoi(strings.TrimSpace(out))
		e2e.Must(t, err)
		pid = child
	}
}

// try runs shell commands in the VM, and returns their output.
func (g *csiGuest) try(script string) (string, error) {
	if err := g.commands.SetDeadline(time.Now().Add(csiCommandMax)); err != nil {
		return "", err
	}
	if _, err := g.commands.Write([]byte(script + "\x00")); err != nil {
		return "", err
	}
	reply, err := g.replies.ReadString(0)
	code, out, _ := strings.Cut(strings.TrimSuffix(reply, "\x00"), " ")
	if err == nil && code != "0" {
		err = fmt.Errorf("exit status %s", code)
	}
	return out, err
}

// sh runs shell commands that must succeed.
func (g *csiGuest) sh(t *testing.T, format string, args ...any) string {
	t.Helper()
	script := fmt.Sprintf(format, args...)
	out, err := g.try(script)
	if err != nil {
		t.Fatalf("%s: %s: %v\n%s", g.name, script, err, out)
	}
	return out
}

// refuses runs shell commands that must fail with a message.
func (g *csiGuest) refuses(t *testing.T, message, format string, args ...any) {
	t.Helper()
	script := fmt.Sprintf(format, args...)
	if out, err := g.try(script); err == nil || !strings.Contains(out, message) {
		t.Fatalf("%s: %s: %v, want %q\n%s", g.name, script, err, message, out)
	}
}

func (g *csiGuest) startDriver(t *testing.T, args ...string) {
	t.Helper()
	g.sh(t, "start_driver --node-name %s %s", g.name, strings.Join(args, " "))
	e2e.Eventually(t, "the driver responds", func() bool { // the first call may meet the connection of the previous one
		info, err := g.NodeGetInfo(t.Context(), &csi.NodeGetInfoRequest{})
		g.id = info.GetNodeId()
		return err == nil
	})
}

func (g *csiGuest) checkClean(t *testing.T) {
	t.Helper()
	if left := g.sh(t, "leftovers"); left != "" {
		t.Fatalf("left on %s:\n%s", g.name, left)
	}
}

// The access modes that Kubernetes uses for ReadWriteOnce, ReadOnlyMany and ReadWriteMany.
const (
	csiRWO = csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER
	csiROX = csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	csiRWX = csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
)

// csiUse returns a capability. kind is "block" or a file system.
func csiUse(kind string, mode csi.VolumeCapability_AccessMode_Mode, flags ...string) *csi.VolumeCapability {
	c := &csi.VolumeCapability{AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode}}
	if kind == "block" {
		c.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	} else {
		c.AccessType = &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: kind, MountFlags: flags}}
	}
	return c
}

// csiVolume is a volume as one node uses it. Its methods make the kubelet's calls.
type csiVolume struct {
	rig      *csiRig
	name, id string
	size     int64
	use      *csi.VolumeCapability
	node     *csiGuest
	context  map[string]string
}

// create makes a volume, as a clone of source unless that is nil.
func (r *csiRig) create(t *testing.T, name string, size int64, use *csi.VolumeCapability, source *csiVolume) *csiVolume {
	t.Helper()
	request := &csi.CreateVolumeRequest{
		Name: name, CapacityRange: &csi.CapacityRange{RequiredBytes: size}, VolumeCapabilities: []*csi.VolumeCapability{use},
	}
	if source != nil {
		request.VolumeContentSource = &csi.VolumeContentSource{
			Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: source.id}},
		}
	}
	reply, err := r.controller.CreateVolume(t.Context(), request)
	e2e.Must(t, err)
	return &csiVolume{rig: r, name: name, id: reply.GetVolume().GetVolumeId(), size: reply.GetVolume().GetCapacityBytes(), use: use}
}

// on publishes the volume to a node, and returns it as that node sees it.
func (v *csiVolume) on(t *testing.T, g *csiGuest) *csiVolume {
	t.Helper()
	reply, err := v.rig.controller.ControllerPublishVolume(t.Context(),
		&csi.ControllerPublishVolumeRequest{VolumeId: v.id, NodeId: g.id, VolumeCapability: v.use})
	e2e.Must(t, err)
	there := *v
	there.node = g
	there.context = reply.GetPublishContext()
	return &there
}

// as returns the volume with another capability.
func (v *csiVolume) as(use *csi.VolumeCapability) *csiVolume {
	other := *v
	other.use = use
	return &other
}

// fence unpublishes the volume from its node.
func (v *csiVolume) fence(t *testing.T) {
	t.Helper()
	_, err := v.rig.controller.ControllerUnpublishVolume(t.Context(), &csi.ControllerUnpublishVolumeRequest{VolumeId: v.id, NodeId: v.node.id})
	e2e.Must(t, err)
}

// grow enlarges the volume in the cluster.
func (v *csiVolume) grow(t *testing.T, by int64) {
	t.Helper()
	v.size += by
	_, err := v.rig.controller.ControllerExpandVolume(t.Context(),
		&csi.ControllerExpandVolumeRequest{VolumeId: v.id, CapacityRange: &csi.CapacityRange{RequiredBytes: v.size}})
	e2e.Must(t, err)
}

func (v *csiVolume) staging() string          { return "/var/lib/kubelet/staging-" + v.name }
func (v *csiVolume) target(pod string) string { return "/var/lib/kubelet/pod-" + pod + "-" + v.name }

func (v *csiVolume) stage(ctx context.Context) error {
	_, err := v.node.NodeStageVolume(ctx,
		&csi.NodeStageVolumeRequest{VolumeId: v.id, PublishContext: v.context, StagingTargetPath: v.staging(), VolumeCapability: v.use})
	return err
}

func (v *csiVolume) publish(ctx context.Context, pod string, readOnly bool) error {
	_, err := v.node.NodePublishVolume(ctx, &csi.NodePublishVolumeRequest{
		VolumeId: v.id, PublishContext: v.context, StagingTargetPath: v.staging(), TargetPath: v.target(pod),
		VolumeCapability: v.use, Readonly: readOnly,
	})
	return err
}

func (v *csiVolume) unpublish(ctx context.Context, pod string) error {
	_, err := v.node.NodeUnpublishVolume(ctx, &csi.NodeUnpublishVolumeRequest{VolumeId: v.id, TargetPath: v.target(pod)})
	return err
}

func (v *csiVolume) unstage(ctx context.Context) error {
	_, err := v.node.NodeUnstageVolume(ctx, &csi.NodeUnstageVolumeRequest{VolumeId: v.id, StagingTargetPath: v.staging()})
	return err
}

func (v *csiVolume) expand(ctx context.Context, pod string) error {
	reply, err := v.node.NodeExpandVolume(ctx,
		&csi.NodeExpandVolumeRequest{VolumeId: v.id, VolumePath: v.target(pod), CapacityRange: &csi.CapacityRange{RequiredBytes: v.size}})
	if err == nil && reply.GetCapacityBytes() != v.size {
		return fmt.Errorf("expanded to %d bytes, want %d", reply.GetCapacityBytes(), v.size)
	}
	return err
}

// bytes returns the statistics in bytes.
func (v *csiVolume) bytes(t *testing.T, pod string) *csi.VolumeUsage {
	t.Helper()
	reply, err := v.node.NodeGetVolumeStats(t.Context(), &csi.NodeGetVolumeStatsRequest{VolumeId: v.id, VolumePath: v.target(pod)})
	e2e.Must(t, err)
	return reply.GetUsage()[0]
}

// health returns the reasons of the volume's conditions.
func (v *csiVolume) health(t *testing.T) string {
	t.Helper()
	reply, err := v.node.NodeGetVolumeHealth(t.Context(), &csi.NodeGetVolumeHealthRequest{VolumeId: v.id})
	e2e.Must(t, err)
	var reasons []string
	for _, s := range reply.GetVolumeHealth().GetHealthStatuses() {
		reasons = append(reasons, s.GetReason())
	}
	return strings.Join(reasons, " ")
}

func (v *csiVolume) awaitHealth(t *testing.T, want string) {
	t.Helper()
	e2e.Eventually(t, fmt.Sprintf("the health of %s is %q", v.name, want), func() bool { return v.health(t) == want })
}

// start stages the volume and publishes it for the pod "a", whose path it returns.
func (v *csiVolume) start(t *testing.T) string {
	t.Helper()
	v.node.sh(t, "mkdir -p %s", v.staging())
	e2e.Must(t, v.stage(t.Context()))
	e2e.Must(t, v.publish(t.Context(), "a", false))
	return v.target("a")
}

// stop undoes start and on.
func (v *csiVolume) stop(t *testing.T) {
	t.Helper()
	e2e.Must(t, v.unpublish(t.Context(), "a"))
	e2e.Must(t, v.unstage(t.Context()))
	v.node.sh(t, "rmdir %s", v.staging())
	v.fence(t)
}

// write puts a file with random data into the volume's file system, which verify checks.
func (v *csiVolume) write(t *testing.T, file string) {
	t.Helper()
	v.node.sh(t, "cd %s; head -c 300000 /dev/urandom >%s; md5sum %[2]s >%[2]s.md5; sync -f .", v.target("a"), file)
}

func (v *csiVolume) verify(t *testing.T, files ...string) {
	t.Helper()
	v.node.sh(t, "cd %s; md5sum -c %s.md5", v.target("a"), strings.Join(files, ".md5 "))
}

// wantCSICode checks the code of an error, and a part of its message.
func wantCSICode(t *testing.T, err error, code codes.Code, message string) {
	t.Helper()
	if grpcstatus.Code(err) != code || !strings.Contains(grpcstatus.Convert(err).Message(), message) {
		t.Fatalf("got %v, want %v with %q", err, code, message)
	}
}

// retryCSICall repeats a call until it succeeds, as the kubelet does.
func retryCSICall(t *testing.T, name string, call func(context.Context) error) {
	t.Helper()
	last := ""
	e2e.Eventually(t, name+" succeeds", func() bool {
		err := call(t.Context())
		if err != nil && err.Error() != last {
			last = err.Error()
			t.Logf("%s: %s", name, last)
		}
		return err == nil
	})
}
