package diskid

import (
	"bytes"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func of(codeSet, kind byte, value string) []byte {
	return append([]byte{codeSet, kind, 0, byte(len(value))}, value...)
}

func TestNames(t *testing.T) {
	const tgt = "60000000000000000e00000000010001"
	own := strings.Repeat("6a", 16)
	ownNames := Names{"naa." + own, "3" + own, "naa." + own, strings.ToUpper(own)}
	t10 := of(2, typeT10, "IET     0001-1\x00\x00")
	naa3 := of(1, typeNAA, "\x30\x00\x00\x01\x00\x00\x00\x01")
	naa6 := of(1, typeNAA, "\x60\x00\x00\x00\x00\x00\x00\x00\x0e\x00\x00\x00\x00\x01\x00\x01")
	for name, c := range map[string]struct {
		designators [][]byte
		kept        int
		want        Names
	}{
		"no identity": {nil, 0, ownNames},
		"tgt":         {[][]byte{t10, naa3, naa6}, 3, Names{"naa." + tgt, "3" + tgt, "naa." + tgt, strings.ToUpper(tgt)}},
		"EUI-64": {
			[][]byte{t10, of(1, typeEUI, "\xab1234567")},
			2,
			Names{"eui.ab31323334353637", "2ab31323334353637", "eui.ab31323334353637", "AB31323334353637"},
		},
		"vendor id":   {[][]byte{t10}, 1, Names{"t10.IET     0001-1", "1IET_0001-1", "t10.IET_____00012D10000", "IET     0001-1"}},
		"name string": {[][]byte{naa6, of(3, typeName, "iqn.a:b\x00")}, 2, Names{"iqn.a:b", "3" + tgt, "naa." + tgt, "iqn.a:b"}},
		"unusable":    {[][]byte{nil, naa6[:9], of(1, 0x10|typeNAA, "port"), of(1, 6, "unit")}, 2, ownNames},
	} {
		v := &metav1.Volume{Naa: bytes.Repeat([]byte{0x6a}, 16), Identity: &metav1.DiskIdentity{Designators: c.designators}}
		if got := Of(v); got != c.want || len(Kept(v)) != c.kept {
			t.Errorf("%s: %q with %d kept designators, want %q with %d", name, got, len(Kept(v)), c.want, c.kept)
		}
	}
}
