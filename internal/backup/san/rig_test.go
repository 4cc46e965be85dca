package san

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/fill"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

const (
	mib           = 1 << 20
	testInitiator = "iqn.2026-01.example.test:cluster"
	testKey       = 0xa5a5
)

// oldSAN is a tgtd with one LUN, and a worker's client.
type oldSAN struct {
	*cluster.TGT
	t      *testing.T
	client *Client
	access *metav1.SanAccess
}

func startSAN(t *testing.T, o cluster.TGTOptions) *oldSAN {
	t.Helper()
	testenv.Need(t, "tgtd", "tgtadm", testenv.Root)
	if o.Dir = t.TempDir(); o.Size == 0 {
		o.Size = 8 * mib
	}
	tgt, err := cluster.StartTGT(t.Context(), o)
	must(t, err)
	t.Cleanup(func() { must(t, tgt.Stop()) })
	return &oldSAN{TGT: tgt, t: t, client: NewClient("worker-1"), access: &metav1.SanAccess{
		Url: tgt.URL(), Initiator: testInitiator, Key: testKey,
		Login: &metav1.SanLogin{User: o.CHAPUser, Secret: o.CHAPSecret, TargetUser: o.MutualUser, TargetSecret: o.MutualSecret},
	}}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("error %v; want one with %q", err, text)
	}
}

// write puts random data into the LUN's file, and returns it.
func (s *oldSAN) write(offset, length int64) []byte {
	s.t.Helper()
	data := make([]byte, length)
	for i := range data {
		data[i] = byte(1 + rand.N(255))
	}
	f, err := os.OpenFile(s.Image, os.O_WRONLY, 0)
	must(s.t, err)
	_, err = f.WriteAt(data, offset)
	must(s.t, err)
	must(s.t, f.Close())
	return data
}

func (s *oldSAN) admin(args string) string {
	s.t.Helper()
	out, err := s.Admin(s.t.Context(), strings.Fields(args)...)
	must(s.t, err)
	return out
}

// addLUN adds a LUN with a new file of 1 MiB.
func (s *oldSAN) addLUN(number, options string) {
	s.t.Helper()
	must(s.t, os.WriteFile(s.Image+number, make([]byte, mib), 0o600))
	s.admin("--mode logicalunit --op new --tid 1 --lun " + number + " -b " + s.Image + number + " " + options)
}

// at returns the access to another URL of the SAN.
func (s *oldSAN) at(path string) *metav1.SanAccess {
	return &metav1.SanAccess{Url: "iscsi://" + s.Portal + path, Initiator: testInitiator, Key: testKey, Login: s.access.GetLogin()}
}

func (s *oldSAN) scan(a *metav1.SanAccess) *metav1.ScanLunsReply {
	s.t.Helper()
	reply, err := s.client.Server().Scan(s.t.Context(), a)
	must(s.t, err)
	return reply
}

// reserve reserves the LUN, and opens it.
func (s *oldSAN) reserve() *Source {
	s.t.Helper()
	reply, err := s.client.Server().Reserve(s.t.Context(), s.access)
	must(s.t, err)
	return open(s.t, s.client, sourceOf(s.access, reply.GetLuns()[0]))
}

func sourceOf(a *metav1.SanAccess, lun *metav1.SanLun) *metav1.LunSource {
	return &metav1.LunSource{
		Access: &metav1.SanAccess{Url: lun.GetUrl(), Login: a.GetLogin(), Initiator: a.GetInitiator(), Key: a.GetKey()},
		Size:   lun.GetSize(), LogicalBlock: lun.GetLogicalBlock(), Identity: lun.GetIdentity(),
	}
}

func open(t *testing.T, c *Client, lun *metav1.LunSource) *Source {
	t.Helper()
	source, err := c.Open(lun)
	must(t, err)
	t.Cleanup(source.Close)
	return source
}

func readBlock(t *testing.T, s *Source, offset int64) error {
	return s.Read(t.Context(), offset, make([]byte, volumeBlock), fill.Urgent)
}

func wantData(t *testing.T, s *Source, offset int64, want []byte) {
	t.Helper()
	got := bytes.Repeat([]byte{0xff}, len(want))
	must(t, s.Read(t.Context(), offset, got, fill.Urgent))
	if !bytes.Equal(got, want) {
		t.Fatalf("wrong data in the %d bytes at offset %d", len(want), offset)
	}
}

// oldHost is another initiator at the LUN.
type oldHost struct {
	t *testing.T
	*wire.Host
}

func (s *oldSAN) oldHost() oldHost {
	s.t.Helper()
	h, err := wire.Open(s.t.Context(), s.Portal, wire.Login{Initiator: "iqn.2026-01.example.test:old-host", Target: s.Target})
	must(s.t, err)
	s.t.Cleanup(h.Close)
	h.LUN = wire.LUN(s.LUN)
	must(s.t, h.Ready())
	return oldHost{s.t, h}
}

// status returns the status of a command, after any unit attentions.
func (h oldHost) status(cdb []byte, in int, out []byte) byte {
	h.t.Helper()
	for {
		r, err := h.Do(cdb, in, out)
		must(h.t, err)
		if r.Sense.Key != unitAttention {
			return r.Status
		}
	}
}

func (h oldHost) read() byte  { return h.status([]byte{0x28, 8: 1, 9: 0}, 512, nil) }
func (h oldHost) write() byte { return h.status([]byte{0x2a, 8: 1, 9: 0}, 0, make([]byte, 512)) }

// register registers a key, or unregisters with 0.
func (h oldHost) register(key byte) {
	h.t.Helper()
	if status := h.status([]byte{0x5f, actionRegisterAndIgnore, 8: 24, 9: 0}, 0, []byte{15: key, 23: 0}); status != wire.Good {
		h.t.Fatalf("status %#x of a registration", status)
	}
}

// relay forwards the connections to a SAN, and lets a test change or delay the responses.
type relay struct {
	// response, if set, gets each PDU of the target with the CDB of the last command.
	response atomic.Pointer[func(cdb []byte, p *wire.PDU)]

	mu      sync.Mutex
	opcodes map[byte]bool
}

// relay makes later calls go through a relay.
func (s *oldSAN) relay() *relay {
	l, err := new(net.ListenConfig).Listen(s.t.Context(), "tcp", "127.0.0.1:0")
	must(s.t, err)
	s.access.Url = strings.Replace(s.URL(), s.Portal, l.Addr().String(), 1)
	r := &relay{opcodes: map[byte]bool{}}
	var running sync.WaitGroup
	s.t.Cleanup(func() { _ = l.Close(); running.Wait() })
	running.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := new(net.Dialer).DialContext(s.t.Context(), "tcp", s.Portal)
			if err != nil {
				_ = near.Close()
				continue
			}
			var cdb atomic.Pointer[[16]byte]
			cdb.Store(new([16]byte))
			running.Go(func() {
				forward(near, far, func(p *wire.PDU) {
					if p.Opcode() == wire.OpCommand {
						cdb.Store(new([16]byte(p.BHS[32:])))
						r.mu.Lock()
						defer r.mu.Unlock()
						r.opcodes[p.BHS[32]] = true
					}
				})
			})
			running.Go(func() {
				forward(far, near, func(p *wire.PDU) {
					if f := r.response.Load(); f != nil {
						(*f)(cdb.Load()[:], p)
					}
				})
			})
		}
	})
	return r
}

func (r *relay) set(f func(cdb []byte, p *wire.PDU)) { r.response.Store(&f) }

func forward(from, to net.Conn, change func(*wire.PDU)) {
	defer func() { _, _ = from.Close(), to.Close() }()
	for {
		var p wire.PDU
		if _, err := io.ReadFull(from, p.BHS[:]); err != nil {
			return
		}
		p.Data = make([]byte, (p.DataLen()+3)&^3)
		if _, err := io.ReadFull(from, p.Data); err != nil {
			return
		}
		p.Data = p.Data[:p.DataLen()]
		change(&p)
		p.SetDataLen(len(p.Data))
		if _, err := to.Write(bytes.Join([][]byte{p.BHS[:], p.Data, make([]byte, -len(p.Data)&3)}, nil)); err != nil {
			return
		}
	}
}

// fail turns the last PDU of a command into a CHECK CONDITION.
func fail(p *wire.PDU, key, asc, ascq byte) {
	p.BHS[0], p.BHS[1], p.BHS[3] = wire.OpResponse, wire.Final, wire.CheckCondition
	p.Data = []byte{0, 8, 0x72, key, asc, ascq, 0, 0, 0, 0}
}
