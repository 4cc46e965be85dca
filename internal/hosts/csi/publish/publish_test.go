package publish

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

const volumeID = "66666666666666666666666666666666"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newNode(t *testing.T, name string) (*Key, string) {
	t.Helper()
	key, err := LoadKey(filepath.Join(t.TempDir(), "key"))
	must(t, err)
	id, err := NodeID(name, key)
	must(t, err)
	return key, id
}

func bound() *metav1.BindVolumeReply {
	return &metav1.BindVolumeReply{
		Binding:     &metav1.Binding{Number: 7, Target: "iqn.t", Initiator: "iqn.i"},
		Credentials: &metav1.BindingCredentials{ChapUser: "u", ChapSecret: "first-secret", MutualUser: "m", MutualSecret: "second-secret"},
		Portals:     []*metav1.BindingPortal{{Gateway: "a,b=c", Address: "192.0.2.1:3260"}, {Address: "[2001:db8::1]:3260"}},
		Volume:      "pvc-1", Naa: bytes.Repeat([]byte{0x66}, 16),
	}
}

func TestKeyFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state", "key")
	ids := make([]string, 4)
	var wg sync.WaitGroup
	for i := range ids {
		wg.Go(func() {
			key, err := LoadKey(path)
			if err == nil {
				ids[i], err = NodeID("n", key)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	for _, id := range ids {
		if id != ids[0] {
			t.Errorf("one file gave the IDs %s and %s", ids[0], id)
		}
	}
	stat, err := os.Stat(path)
	must(t, err)
	if files, _ := os.ReadDir(filepath.Dir(path)); len(files) != 1 || stat.Mode().Perm() != 0o600 {
		t.Errorf("files %v, mode %v; want one, with 0600", files, stat.Mode())
	}
	must(t, os.Truncate(path, 20))
	if _, err := LoadKey(path); err == nil {
		t.Error("a damaged key was accepted or replaced")
	}
}

func TestNodeID(t *testing.T) {
	key, _ := newNode(t, "n")
	long := strings.Repeat("a", 252)
	seen := map[string]bool{}
	for _, name := range []string{"n", "a@b", long[:nameMax], long[:nameMax+1], long + "a", long + "b"} {
		id, err := NodeID(name, key)
		must(t, err)
		node, err := ParseNodeID(id)
		must(t, err)
		if len(id) > 256 || seen[node.Name] || len(name) <= nameMax && node.Name != name {
			t.Errorf("name %s has the ID %s (%d bytes)", name, id, len(id))
		}
		seen[node.Name] = true
	}
	for _, name := range []string{"", "a b", "né"} {
		if id, err := NodeID(name, key); err == nil {
			t.Errorf("name %q has the ID %s", name, id)
		}
	}
	_, id := newNode(t, "node")
	for i := range len(id) {
		if _, err := ParseNodeID(id[:i]); err == nil {
			t.Errorf("%q was accepted", id[:i])
		}
	}
}

func TestContext(t *testing.T) {
	key, id := newNode(t, "n")
	context, err := Encode(id, volumeID, bound())
	must(t, err)
	if text := fmt.Sprint(context); strings.Contains(text, "-secret") {
		t.Errorf("a secret is readable in %s", text)
	}
	got, err := Decode(key, volumeID, context)
	must(t, err)
	portals := []Portal{{"a,b=c", "192.0.2.1:3260"}, {"", "[2001:db8::1]:3260"}}
	want := Binding{"pvc-1", 7, "iqn.t", "iqn.i", portals, Credentials{"u", "first-secret", "m", "second-secret"}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	other, _ := newNode(t, "n")
	want.Credentials = Credentials{}
	if got, err := Decode(other, volumeID, context); !errors.Is(err, ErrSealed) || !reflect.DeepEqual(got, want) {
		t.Errorf("with another key: %+v, %v", got, err)
	}
	if _, err := Decode(key, "7"+volumeID[1:], context); !errors.Is(err, ErrSealed) {
		t.Errorf("for another volume: %v", err)
	}
	for k, v := range context {
		for _, changed := range []string{"", v + "1"} {
			c := maps.Clone(context)
			c[k] = changed
			if _, err := Decode(key, volumeID, c); err == nil {
				t.Errorf("%s=%q was accepted", k, changed)
			}
		}
	}
}

func TestContextSize(t *testing.T) {
	key, id := newNode(t, "n")
	reply := bound()
	long := strings.Repeat("x", 255)
	reply.Volume = long
	reply.Binding.Target = long
	reply.Binding.Initiator = long
	reply.Credentials = &metav1.BindingCredentials{ChapUser: long, ChapSecret: long, MutualUser: long, MutualSecret: long}
	for i := range 1000 {
		reply.Portals = append(reply.Portals, &metav1.BindingPortal{Address: fmt.Sprintf("[2001:db8::1:%x]:3260", i)})
	}
	context, err := Encode(id, volumeID, reply)
	must(t, err)
	got, err := Decode(key, volumeID, context)
	must(t, err)
	if size := len(fmt.Sprint(context)); size > 4096 || len(got.Portals) < 32 || got.Portals[0].Address != "192.0.2.1:3260" {
		t.Errorf("%d bytes, with the portals %v", size, got.Portals)
	}
}

func TestEncodeRefuses(t *testing.T) {
	_, id := newNode(t, "n")
	for name, change := range map[string]func(*metav1.BindVolumeReply){
		"another volume": func(r *metav1.BindVolumeReply) { r.Naa[0]++ },
		"no portal":      func(r *metav1.BindVolumeReply) { r.Portals = nil },
		"no secret":      func(r *metav1.BindVolumeReply) { r.Credentials.ChapSecret = "" },
	} {
		reply := bound()
		change(reply)
		if _, err := Encode(id, volumeID, reply); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
