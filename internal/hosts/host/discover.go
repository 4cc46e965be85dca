package host

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// textResponsesMax bounds the PDUs of a response to SendTargets.
const textResponsesMax = 16

// errRefused means that a gateway is running, but does not accept the binding.
var errRefused = errors.New("the gateway does not accept this host's binding")

// discover does not use iscsiadm, which has one set of discovery credentials for each portal, and not for each volume.
func (l *linux) discover(ctx context.Context, address string, s *Spec) ([]Portal, error) {
	pid, err := l.find(ctx, iscsid)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, discoverTimeout)
	defer cancel()
	name, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	ips, err := net.DefaultResolver.LookupHost(ctx, name)
	for _, ip := range ips {
		var conn *wire.Conn
		// For an IP address, the socket is created by the calling thread.
		conn, err = inNamespaces(ctx, "a connection", pid, func() (*wire.Conn, error) { return wire.Dial(ctx, net.JoinHostPort(ip, port)) })
		if err == nil {
			defer conn.Close()
			defer context.AfterFunc(ctx, conn.Close)()
			conn.Timeout = discoverTimeout
			return sendTargets(wire.NewHost(conn, 1), s)
		}
	}
	return nil, err
}

// sendTargets returns the portals of a target. Their Gateway is the portal group.
func sendTargets(h *wire.Host, s *Spec) ([]Portal, error) {
	login := wire.Login{Initiator: s.Initiator, User: s.CHAP.User, Secret: s.CHAP.Secret, ISID: [6]byte{0x80}}
	_, _ = rand.Read(login.ISID[1:]) // it never fails
	var refusal *wire.LoginError
	if err := h.Login(login); errors.As(err, &refusal) && refusal.Class == 2 {
		return nil, fmt.Errorf("%w (%w)", errRefused, err)
	} else if err != nil {
		return nil, err
	}
	var text []byte
	itt := h.NextITT()
	request := wire.Text(wire.Final, itt, wire.Reserved, wire.Keys("SendTargets="+s.Target))
	for range textResponsesMax {
		if err := h.Request(request); err != nil {
			return nil, err
		}
		r, err := h.Next()
		if err != nil {
			return nil, err
		}
		if r.Opcode() != wire.OpTextRsp {
			return nil, fmt.Errorf("opcode %#02x in response to SendTargets", r.Opcode())
		}
		text = append(text, r.Data...)
		if r.Flags()&wire.Final != 0 {
			_ = h.Logout() // the response is complete
			return parseTargets(text, s.Target)
		}
		request = wire.Text(wire.Final, itt, r.TTT(), nil)
	}
	return nil, errors.New("the response to SendTargets is too long")
}

func parseTargets(text []byte, target string) (portals []Portal, err error) {
	err = errRefused
	ours := false
	for _, pair := range wire.Pairs(text) {
		switch key, value, _ := strings.Cut(pair, "="); {
		case key == "TargetName":
			ours = strings.EqualFold(value, target)
			if ours {
				err = nil
			}
		case key == "TargetAddress" && ours:
			address, group, _ := strings.Cut(value, ",")
			portals = append(portals, Portal{"group " + group, address})
		}
	}
	return usablePortals(portals), err
}

// nameGroups replaces the portal groups of discovered portals by the names of their gateways, where those are known.
func nameGroups(discovered, known []Portal) []Portal {
	names := map[string]string{}
	for _, d := range discovered {
		if i := slices.IndexFunc(known, func(p Portal) bool { return p.Address == d.Address }); i >= 0 && names[d.Gateway] == "" {
			names[d.Gateway] = known[i].Gateway
		}
	}
	out := slices.Clone(discovered)
	for i := range out {
		out[i].Gateway = cmp.Or(names[out[i].Gateway], out[i].Gateway)
	}
	return out
}
