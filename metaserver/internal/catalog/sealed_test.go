package catalog

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
)

// TestGrantFieldsAreDescribed: a new secret of an access entry needs a seal.Field, or a new seal key would not reach it.
func TestGrantFieldsAreDescribed(t *testing.T) {
	var g SealedGrant
	missing := map[string]bool{}
	for field, value := range reflect.ValueOf(&g).Elem().Fields() {
		if field.Type == reflect.TypeFor[[]byte]() {
			value.SetBytes([]byte(field.Name))
			missing[field.Name] = true
		}
	}
	for _, f := range g.fields("iqn.2026-01.example:t") {
		delete(missing, string(f.Sealed))
	}
	if len(missing) > 0 {
		t.Errorf("SealedGrant.fields lacks %v", missing)
	}
}

// TestRemedyKeepsSharing: without --shared, the command would be refused while another host has the volume.
func TestRemedyKeepsSharing(t *testing.T) {
	for _, shared := range []bool{false, true} {
		g := SealedGrant{Name: "iqn.2026-01.example:host", Generated: true, Binding: Binding{Number: 1, Shared: shared}}
		if bind := g.remedy(bindingTargetPrefix + "60").Commands[1]; strings.HasSuffix(bind, " --shared") != shared {
			t.Errorf("shared is %v: %s", shared, bind)
		}
	}
}

// TestResealListedGrants: a backup of feature level 1 has the entries in the target's record. Unknown fields are kept.
func TestResealListedGrants(t *testing.T) {
	const iqn, secret = "iqn.2026-01.example:t", "twelve-bytes"
	oldKey, newKey := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)
	sealer := func(key []byte, others ...[]byte) grantSealer {
		s, err := seal.New(key, others...)
		if err != nil {
			t.Fatal(err)
		}
		return grantSealer{s}
	}
	entry := sealer(oldKey).seal(iqn, &Grant{Name: "*", ChapUser: "u", ChapSecret: secret})
	record, err := json.Marshal(map[string]any{"iqn": iqn, "grants": []SealedGrant{entry}, "later": 1})
	if err != nil {
		t.Fatal(err)
	}
	tables := SealedTables()
	targets := tables[slices.IndexFunc(tables, func(t seal.Table) bool { return t.Name == targetTable })]
	record, exposed := sealer(newKey, oldKey).Sealer.Reseal(targets, iqn, record)
	var target TargetRecord
	if err := json.Unmarshal(record, &target); err != nil {
		t.Fatal(err)
	}
	g, err := sealer(newKey).open(iqn, target.Listed[0])
	if err != nil || g.ChapSecret != secret || len(exposed) != 1 || !bytes.Contains(record, []byte(`"later":1`)) {
		t.Errorf("%v, %d fingerprints: %s", err, len(exposed), record)
	}
}
