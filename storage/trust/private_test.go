package trust_test

import (
	"context"
	"net"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// TestPrivateCluster: another user needs a certificate or a token, with and without TLS. The daemons' own user does not.
func TestPrivateCluster(t *testing.T) {
	testenv.Need(t, testenv.Root)
	cluster := trusttest.New(t, metav1.Access_ACCESS_MIXED)
	dir := cluster.Dir(t, time.Now(), trust.Metaserver)
	open := func(role trust.Role) *trust.Identity {
		id, err := trust.Open(dir, role, nil)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	asOtherUser := func(id *trust.Identity) *trust.Identity {
		id.SetDialer(func(ctx context.Context, _ *net.Dialer, address string) (net.Conn, error) {
			return testenv.DialAsOtherUser(ctx, "tcp", address)
		})
		return id
	}
	mixed := open(trust.Metaserver)
	if err := trust.MakePrivate(dir); err != nil {
		t.Fatal(err)
	}
	private := open(trust.Metaserver)

	for name, c := range map[string]struct {
		from, to *trust.Identity
		token    trust.Rank
		admitted bool
	}{
		"own user":                  {open(""), private, trust.NoRank, true},
		"other user":                {asOtherUser(open("")), private, trust.NoRank, false},
		"other user with a token":   {asOtherUser(open("")), private, trust.Operator, true},
		"other user, certified":     {asOtherUser(open(trust.Metaserver)), private, trust.NoRank, true},
		"other user, mixed cluster": {asOtherUser(open("")), mixed, trust.NoRank, true},
	} {
		m := meet(t, c.from, c.to, trust.Metaserver)
		if m.err != nil {
			t.Fatal(name, m.err)
		}
		right := trust.Method(metav1.Admin_DeleteVolume_FullMethodName, &metav1.DeleteVolumeRequest{})
		if err := c.to.Check(&trust.Claim{Caller: m.accepted.Caller, Rank: c.token, Right: right}); (err == nil) != c.admitted {
			t.Errorf("%s: %v", name, err)
		}
	}

	if m := meet(t, private, nil, trust.Chunkserver); m.err == nil {
		t.Error("volume data would go to a listener without a certificate")
	}
}
