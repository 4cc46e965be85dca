package san

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

func TestScan(t *testing.T) {
	san := startSAN(t, cluster.TGTOptions{CHAPUser: "cluster", CHAPSecret: "hidden-secret-1"})
	san.addLUN("2", "--blocksize 1024")
	san.admin("--mode target --op new --tid 2 -T iqn.2026-01.example.test:Empty") // without CHAP
	san.admin("--mode target --op bind --tid 2 -I ALL")
	reply := san.scan(san.at(""))
	if len(reply.GetLuns()) != 2 || len(reply.GetProblems()) != 1 || !strings.Contains(reply.GetProblems()[0], ":Empty: the target shows no disks") {
		t.Fatal(reply)
	}
	first, second := reply.GetLuns()[0], reply.GetLuns()[1]
	if first.GetUrl() != san.URL() || first.GetSize() != 8*mib || first.GetLogicalBlock() != 512 || !first.GetThin() || first.GetVendor() != "IET" ||
		first.GetUnusable() != "" || len(first.GetIdentity().GetSerial()) != 36 || len(first.GetIdentity().GetDesignators()) != 3 {
		t.Error(first)
	}
	if second.GetThin() || !strings.Contains(second.GetUnusable(), "1024 bytes") {
		t.Error(second)
	}
	_, err := san.client.Server().Reserve(t.Context(), san.at("/"+san.Target))
	wantError(t, err, "/2 cannot be used")
	if lun := san.scan(san.access).GetLuns()[0]; lun.GetReservedByCluster() {
		t.Error("a refused call has reserved a LUN")
	}
	for range 2 {
		san.reserve()
	}
	if lun := san.scan(san.access).GetLuns()[0]; !lun.GetReservedByCluster() || lun.GetUnusable() != "" {
		t.Error(lun)
	}
}

func TestRefusals(t *testing.T) {
	const secret, mutual = "hidden-secret-1", "hidden-secret-2"
	san := startSAN(t, cluster.TGTOptions{CHAPUser: "cluster", CHAPSecret: secret, MutualUser: "san", MutualSecret: mutual})
	san.admin("--mode target --op new --tid 2 -T open")
	san.admin("--mode target --op bind --tid 2 -I ALL")
	right, target := san.access.GetLogin(), "iscsi://"+san.Portal+"/"+san.Target
	for _, c := range []struct {
		url   string
		login *metav1.SanLogin
		code  codes.Code
		want  string
	}{
		{target, nil, codes.FailedPrecondition, "give the CHAP credentials"},
		{target, &metav1.SanLogin{User: "cluster", Secret: mutual}, codes.FailedPrecondition, "check the CHAP credentials"},
		{target, &metav1.SanLogin{User: "cluster", Secret: secret, TargetUser: "san", TargetSecret: "hidden-secret-3"}, codes.FailedPrecondition, "mutual CHAP"},
		{target, &metav1.SanLogin{User: "cluster", Secret: secret, TargetUser: "other", TargetSecret: mutual}, codes.FailedPrecondition, "mutual CHAP"},
		{"iscsi://" + san.Portal + "/open", right, codes.FailedPrecondition, "check the CHAP credentials"},
		{target + "x", right, codes.FailedPrecondition, "allow the initiator " + testInitiator},
		{target + "/0", right, codes.FailedPrecondition, "not a disk"},
		{target + "/9", right, codes.FailedPrecondition, "no such LUN"},
		{"iscsi://" + freeport.Address(t) + "/t", right, codes.Unavailable, "cannot connect"},
	} {
		a := &metav1.SanAccess{Url: c.url, Login: c.login, Initiator: testInitiator, Key: testKey}
		_, err := san.client.Server().Reserve(t.Context(), a)
		wantError(t, err, c.want)
		if status.Code(err) != c.code || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%v; want the code %v, and no secret", err, c.code)
		}
		if got := san.scan(a); len(got.GetLuns()) != 0 || !slices.Equal(got.GetProblems(), []string{status.Convert(err).Message()}) {
			t.Errorf("scan: %v; want the problem %v", got, err)
		}
	}
	for _, path := range []string{"", "/t/x"} {
		if _, err := san.client.Server().Reserve(t.Context(), san.at(path)); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%q: %v", path, err)
		}
	}
}

func TestLUNInUse(t *testing.T) {
	san := startSAN(t, cluster.TGTOptions{})
	host := san.oldHost()
	host.register(7)
	if lun := san.scan(san.access).GetLuns()[0]; !slices.Equal(lun.GetForeignKeys(), []uint64{7}) {
		t.Error(lun)
	}
	_, err := san.client.Server().Reserve(t.Context(), san.access)
	wantError(t, err, "key 0x7; stop the hosts")
	host.register(0)
	if status := host.status([]byte{0x16, 5: 0}, 0, nil); status != wire.Good {
		t.Fatalf("status %#x of RESERVE (6)", status)
	}
	_, err = san.client.Server().Reserve(t.Context(), san.access)
	wantError(t, err, "another initiator has reserved")
	if status := host.write(); status != wire.Good {
		t.Errorf("status %#x of the host's WRITE", status)
	}
}

func TestReserveIsUndone(t *testing.T) {
	san := startSAN(t, cluster.TGTOptions{})
	san.addLUN("2", "")
	reserves := 0
	san.relay().set(func(cdb []byte, p *wire.PDU) {
		if cdb[0] == 0x5f && cdb[1] == actionReserve {
			if reserves++; reserves == 2 {
				fail(p, 4, 0x44, 0)
			}
		}
	})
	san.access.Url = strings.TrimSuffix(san.access.GetUrl(), "/1")
	_, err := san.client.Server().Reserve(t.Context(), san.access)
	wantError(t, err, "/2 cannot be reserved")
	if luns := san.scan(san.access).GetLuns(); len(luns) != 2 || slices.ContainsFunc(luns, (*metav1.SanLun).GetReservedByCluster) {
		t.Error(luns)
	}
}

func TestRedirectAndDigests(t *testing.T) {
	front, back := startSAN(t, cluster.TGTOptions{}), startSAN(t, cluster.TGTOptions{})
	relay := front.relay()
	redirect := func(to string) {
		relay.set(func(_ []byte, p *wire.PDU) {
			p.BHS[36], p.BHS[37], p.Data = 1, 1, wire.Keys("TargetAddress="+to+",1")
		})
	}
	redirect(back.Portal)
	back.admin("--mode target --op update --tid 1 -n HeaderDigest -v CRC32C")
	back.admin("--mode target --op update --tid 1 -n DataDigest -v CRC32C")
	data := back.write(0, mib)
	wantData(t, front.reserve(), 0, data)
	for to, want := range map[string]string{strings.Split(front.access.GetUrl(), "/")[2]: "more than 4 times", "a b": "invalid address"} {
		redirect(to)
		_, err := front.client.Server().Release(t.Context(), front.access)
		wantError(t, err, want)
	}
}
