//go:build e2e

package browser

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// machines looks at the one machine of the cluster, and asks for a join command.
func machines(b *tab) {
	b.open("/sign-in")
	b.paste("Token", b.admin("user", "create", "carl", "--role", "admin"))
	b.press("Sign in with the token", "carl (admin)")
	b.open("/machines", "Add a machine")
	b.toggle("metaserver")
	b.press("Show the join command", "Run this as root on the new machine", "ashlar setup --join ashlar1.")
	b.check("machines-join")
	b.open("/audit", "Create machine token", "roles chunkserver, gateway")
	b.open("/machines")
	b.press(b.eval(`document.querySelector("tbody a").textContent`), "valid until", "chunkserver 4", "gateway-2")
	b.check("machine")
	b.press("Remove machine", "its certificate is revoked")
	b.fill("Type", "another")
	b.press("Remove", "Nothing was changed")
}

// fakeConsole starts a console whose metaserver reports a status, and responds to all other calls with an empty message.
func (b *tab) fakeConsole(status *atomic.Pointer[metav1.ClusterStatusReply]) (url string) {
	meta := metatest.Serve(b.t, nil, grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		var reply proto.Message = &emptypb.Empty{}
		switch method, _ := grpc.MethodFromServerStream(s); method {
		case metav1.Admin_ClusterStatus_FullMethodName:
			reply = status.Load()
		case metav1.Admin_ListSessions_FullMethodName:
			reply = &metav1.ListSessionsReply{LostPaths: status.Load().GetLostPaths()}
		}
		if err := s.RecvMsg(&emptypb.Empty{}); err != nil {
			return err
		}
		return s.SendMsg(reply)
	}))
	ctx, stop := context.WithCancel(context.Background())
	console := exec.CommandContext(ctx, binary(b.t), "console", "--listen", "127.0.0.1:0", "--meta", meta, "--identity-dir", "")
	out, err := console.StdoutPipe()
	must(b.t, err)
	must(b.t, console.Start())
	b.t.Cleanup(func() { stop(); _ = console.Wait() })
	line, err := bufio.NewReader(out).ReadString('\n')
	must(b.t, err)
	// Under another name than the cluster's console, or the browser would send that one's cookie.
	return strings.NewReplacer("ready ", "", "127.0.0.1", "localhost", "/\n", "").Replace(line)
}

// deadMachine shows three machines, of which one is down and one has a failing daemon. "ashlar dev" has only one machine.
func deadMachine(b *tab) {
	text, err := os.ReadFile("testdata/dead-machine.json")
	must(b.t, err)
	var status atomic.Pointer[metav1.ClusterStatusReply]
	status.Store(&metav1.ClusterStatusReply{})
	must(b.t, protojson.Unmarshal(text, status.Load()))
	b.console = b.fakeConsole(&status)

	b.open("/", "2 problems", "Machines 2 of 3 up", "exchange-01.corp.example.com no path")
	b.await(`!document.body.innerText.includes("A chunkserver is down")`)
	b.check("dead-overview")
	b.press("Remove machine m2", "The machine is down")
	b.check("dead-remove-machine")
	b.press("Cancel", "Machine m2 is down", "etcd voting member", "serial S3Z9NB0K20123", "25 %")
	b.check("dead-machine")
	b.press("chunkserver 2", "as last reported 1 TiB of 4 TiB", "/dev/nvme1n1", "Example 4 TB")
	b.check("dead-disk")
	b.open("/remove?kind=chunkserver&name=1", "Chunkserver 1 is running")
	b.press("Machines", "degraded")
	b.check("dead-machines")
	b.press("m3", "/srv/ashlar/disk-2 is not mounted", "failed")
	b.check("failing-daemon")
	b.press("Cluster", "exchange-01 no path", "machine, down", "metaserver m2")
	b.check("dead-cluster")
	b.press("Remove chunkserver 2", "Its 100 replicas are rebuilt")
	b.press("Hosts", "no path", "lost: m2")

	status.Store(&metav1.ClusterStatusReply{Access: "open"})
	b.open("/", "Healthy", "Past problems", "Machine m2 is down")
	b.press("All past problems", "only the problems that this console has seen")
	b.check("past")
	b.press("Machines", "This cluster is open")
	b.check("open-machines")
}
