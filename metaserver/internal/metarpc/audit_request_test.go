package metarpc

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestPaddingHidesNothing: the audit entry of a padded request is short, and names what the call acts on.
func TestPaddingHidesNothing(t *testing.T) {
	var crcs []uint32
	for n := range uint32(256) {
		crcs = append(crcs, n)
	}
	for want, request := range map[string]proto.Message{
		`"deleted":"payroll"`:       &metav1.DeleteVolumeRequest{Name: strings.Repeat("ä ", 3000), Deleted: "payroll"},
		`017"`:                      &metav1.DeleteVolumeRequest{Deleted: strings.Repeat("0", 3000) + "17"},
		`["gateway","metaserver"]`:  &metav1.InviteMachineRequest{Roles: append(slices.Repeat([]string{"gateway"}, 3000), "metaserver")},
		`"volume_id":"3","cut":"4"`: &metav1.ReadSnapshotRequest{VolumeId: 3, Cut: 4, Ranges: slices.Repeat([]*metav1.Change{{Length: 1}}, 256)},
		`"volume_id":"5"`:           &metav1.WriteImportRequest{VolumeId: 5, Pieces: []*metav1.ImportPiece{{Crcs: crcs}}},
	} {
		if got := requestText(request); !strings.Contains(got, want) || len(got) > 400 {
			t.Errorf("%s lacks %s, or is long", got, want)
		}
	}
}

// TestDigestOfSecrets: a digest does not let a reader of etcd test guesses of a password.
func TestDigestOfSecrets(t *testing.T) {
	digest := func(password string, key []byte) string {
		return requestDigest("name", "user anna", "SetPassword", &metav1.SetPasswordRequest{Name: "anna", Secret: password}, key)
	}
	if digest("one", nil) != digest("two", nil) || digest("one", []byte("a")) == digest("one", []byte("b")) {
		t.Error("a password enters the digest without the key")
	}
}

// TestEntryHasEveryName: long lists are complete, and repeated elements cannot push a name out.
func TestEntryHasEveryName(t *testing.T) {
	hosts := &metav1.AllowHostsRequest{Hosts: slices.Repeat([]*metav1.Host{{Name: "padding"}}, 2*namesMax)}
	volumes := &metav1.MapVolumesRequest{}
	clones := &metav1.CloneVolumesRequest{}
	var names []string
	for n := range 255 {
		name := fmt.Sprint("name", n)
		names = append(names, name)
		hosts.Hosts = append(hosts.Hosts, &metav1.Host{Name: name})
		volumes.Volumes = append(volumes.Volumes, name)
		clones.Clones = append(clones.Clones, &metav1.CloneVolumeRequest{Volume: name})
	}
	for _, request := range []proto.Message{hosts, volumes, clones} {
		text := requestText(request)
		for _, name := range names {
			if !strings.Contains(text, strconv.Quote(name)) {
				t.Fatalf("the entry of %T lacks %s", request, name)
			}
		}
	}
}
