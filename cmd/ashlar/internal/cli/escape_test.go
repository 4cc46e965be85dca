package cli

import (
	"context"
	"strings"
	"testing"
	"unicode"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

const steering = "x\x1b[2J\r\u009b\u202ey"

// steeringCluster has control characters in the texts of users, hosts and daemons.
type steeringCluster struct {
	metav1.UnimplementedAdminServer
}

func (steeringCluster) ListGateways(context.Context, *metav1.ListGatewaysRequest) (*metav1.ListGatewaysReply, error) {
	return &metav1.ListGatewaysReply{Gateways: []*metav1.Gateway{{Name: steering + "\nforged"}, {Name: "x$(id)"}, {Name: "xy"}}}, nil
}

func (steeringCluster) ClusterStatus(context.Context, *metav1.ClusterStatusRequest) (*metav1.ClusterStatusReply, error) {
	return &metav1.ClusterStatusReply{Problems: []string{steering + "\nforged"}}, nil
}

func (steeringCluster) ShowFigures(context.Context, *metav1.ShowFiguresRequest) (*metav1.ShowFiguresReply, error) {
	return &metav1.ShowFiguresReply{}, nil
}

func (steeringCluster) ListSessions(context.Context, *metav1.ListSessionsRequest) (*metav1.ListSessionsReply, error) {
	return &metav1.ListSessionsReply{}, nil
}

func (steeringCluster) ShowTarget(context.Context, *metav1.ShowTargetRequest) (*metav1.Target, error) {
	return &metav1.Target{Initiators: []*metav1.Initiator{{ChapUser: steering}}}, nil
}

func (steeringCluster) AllowInitiator(context.Context, *metav1.AllowInitiatorRequest) (*metav1.Target, error) {
	return &metav1.Target{PendingGateways: []string{steering}}, nil
}

// TestTextStaysText: no command passes control characters on to the terminal.
func TestTextStaysText(t *testing.T) {
	meta := metatest.Serve(t, steeringCluster{})
	for _, line := range []string{"gateway list", "gateway list -o json", "cluster status", "top", "target show iqn.t", "target allow iqn.t --initiator iqn.h"} {
		out, errs, err := run(t, meta, strings.Fields(line)...)
		text := out + errs
		if err != nil || !strings.Contains(text, `\u009b\u202ey`) || strings.Contains(text, "\nforged") ||
			strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && !unicode.IsGraphic(r) }) {
			t.Errorf("%s: %v, %q", line, err, text)
		}
	}
}

// TestCompletionStaysText: a name that a shell could expand is not proposed.
func TestCompletionStaysText(t *testing.T) {
	out, err := runLine(t, cobra.ShellCompRequestCmd, "gateway", "remove", "--meta", metatest.Serve(t, steeringCluster{}), "x")
	if err != nil || !strings.HasPrefix(out, "xy\n:4\n") {
		t.Errorf("%q, %v", out, err)
	}
}
