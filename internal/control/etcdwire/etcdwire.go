// Package etcdwire is the protocol between the daemons of the built-in etcd and those who manage them. It shares the
// port with etcd's clients, and works without a quorum.
//
// After the TLS handshake of package trust, the caller sends one request and gets one reply (api/meta/v1/etcd.proto):
//
//	"ASHE" | length (4 bytes, big endian) | message
package etcdwire

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Magic starts each message. No request of an etcd client starts with it.
const Magic = "ASHE"

// messageMax limits a message, in bytes.
const messageMax = 64 << 10

// The phases of a daemon.
const (
	Unmanaged = metav1.EtcdPhase_ETCD_PHASE_UNSPECIFIED
	Idle      = metav1.EtcdPhase_ETCD_PHASE_IDLE
	Joining   = metav1.EtcdPhase_ETCD_PHASE_JOINING
	Member    = metav1.EtcdPhase_ETCD_PHASE_MEMBER
	Stale     = metav1.EtcdPhase_ETCD_PHASE_STALE
)

// Unrestored is the generation of a cluster that was started empty. Any member with the metadata replaces it.
const Unrestored = -1

const (
	urlPrefix    = "unix://"
	socketDomain = ".ashlar"
	socketSuffix = socketDomain + ":0" // etcd requires a port
)

var nameForm = regexp.MustCompile(`^[0-9a-f]{16}$`)

// NewName returns the name for a new data directory.
func NewName() string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // it never fails
	return hex.EncodeToString(b[:])
}

// ValidName reports whether name has the form of a member's name.
func ValidName(name string) bool { return nameForm.MatchString(name) }

// BypassHTTPProxy adds the members' URLs to NO_PROXY, because etcd applies HTTP_PROXY even to Unix sockets and has no option
// against that. Call it before the process's first HTTP request, when Go reads these variables. They stay in effect for
// other URLs, since "ashlar dev" sends webhooks from the same process.
func BypassHTTPProxy() error {
	list := cmp.Or(os.Getenv("NO_PROXY"), os.Getenv("no_proxy"))
	return os.Setenv("NO_PROXY", strings.TrimPrefix(list+","+socketDomain, ","))
}

// Socket returns the name of the Unix socket through which etcd reaches a member.
func Socket(name string) string { return name + socketSuffix }

// PeerURL returns a member's peer URL. It contains no address, so it never changes.
func PeerURL(name string) string { return urlPrefix + Socket(name) }

// NameOf returns the name of the member with the given peer URLs, or "" if it is not a managed member.
func NameOf(urls []string) string {
	if len(urls) != 1 {
		return ""
	}
	name := strings.TrimSuffix(strings.TrimPrefix(urls[0], urlPrefix), socketSuffix)
	if !ValidName(name) || PeerURL(name) != urls[0] {
		return ""
	}
	return name
}

// Write sends one message.
func Write(w io.Writer, m proto.Message) error {
	body, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint32([]byte(Magic), uint32(len(body))), body...))
	return err
}

// Read receives one message. It reads nothing beyond it.
func Read(r io.Reader, m proto.Message) error {
	var head [len(Magic) + 4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	size := binary.BigEndian.Uint32(head[len(Magic):])
	if string(head[:len(Magic)]) != Magic || size > messageMax {
		return errors.New("not a daemon of the built-in etcd")
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(r, body); err != nil {
		return err
	}
	return proto.Unmarshal(body, m)
}

// Exchange sends a request and returns the daemon's state. If the daemon refuses the action, it returns both the state
// and the error.
func Exchange(ctx context.Context, c net.Conn, q *metav1.EtcdRequest) (*metav1.EtcdState, error) {
	stop := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })
	var r metav1.EtcdReply
	err := Write(c, q)
	if err == nil {
		err = Read(c, &r)
	}
	switch {
	case !stop():
		return nil, ctx.Err()
	case err != nil:
		return nil, err
	case r.GetState().GetSelf() == nil:
		return nil, errors.New("the reply has no state")
	case r.GetError() != "":
		return r.GetState(), errors.New(r.GetError())
	}
	return r.GetState(), nil
}

// Open is Exchange with the daemon at address, over TLS. The state names that address and the machine in the daemon's
// certificate. If there is no error, the caller must close the connection.
func Open(ctx context.Context, id *trust.Identity, address string, q *metav1.EtcdRequest) (net.Conn, *metav1.EtcdState, error) {
	if !id.Certified() {
		return nil, nil, errors.New("this machine has no certificate")
	}
	c, err := id.DialTLS(ctx, &net.Dialer{}, address, trust.Metaserver)
	if err != nil {
		return nil, nil, err
	}
	s, err := Exchange(ctx, c, q)
	if s != nil {
		s.Self.MachineId = c.Caller.ID
		s.Self.Machine = c.Caller.Name
		s.Self.Address = address
	}
	if err != nil {
		_ = c.Close() // the first error matters
		return nil, s, err
	}
	return c, s, nil
}

// Call is Open for a request that needs no connection afterwards.
func Call(ctx context.Context, id *trust.Identity, address string, q *metav1.EtcdRequest) (*metav1.EtcdState, error) {
	c, s, err := Open(ctx, id, address, q)
	if err == nil {
		_ = c.Close() // the reply has arrived
	}
	return s, err
}
