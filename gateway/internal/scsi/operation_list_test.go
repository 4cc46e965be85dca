package scsi

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

var (
	plainOperation  = operation{usage: []byte{0x00, 0, 0, 0, 0, 0}, timeout: 10}
	actionOperation = operation{usage: []byte{0xA3, 0x0C, 0x87, 0xFF, 0xFF, 0xFF, 1, 2, 3, 4, 0, 0}, action: true, ignored: 0x40, timeout: 60}
)

func wantHex(t *testing.T, got []byte, s string) {
	t.Helper()
	w, err := hex.DecodeString(strings.ReplaceAll(s, " ", ""))
	if err != nil || !bytes.Equal(got, w) {
		t.Errorf("got  % X\nwant % X (%v)", got, w, err)
	}
}

func TestAppendOperations(t *testing.T) {
	all := []operation{plainOperation, actionOperation}
	prefix := []byte{0xEE}
	wantHex(t, appendAllCommands(prefix, all, false), "EE 00000010 00 00 0000 00 00 0006 A3 00 000C 00 01 000C")
	wantHex(t, appendAllCommands(nil, all, true), `00000028 00 00 0000 00 02 0006 000A 00 00 00000000 0000000A `+
		`A3 00 000C 00 03 000C 000A 00 00 00000000 0000003C`)
	wantHex(t, appendUnsupported(nil), "00 01 0000")
	wantHex(t, plainOperation.appendOneCommand(nil, false), "00 03 0006 000000000000")
	wantHex(t, actionOperation.appendOneCommand(nil, true), "00 83 000C A30C87FFFFFF010203040000 000A 00 00 00000000 0000003C")
}

func TestOperationList(t *testing.T) {
	x := newOperationList([]operation{plainOperation, actionOperation})
	for _, test := range []struct {
		cdb   []byte
		found *operation
		known bool
	}{
		{[]byte{0}, &x.all[0], true},
		{[]byte{0, 0xFF}, &x.all[0], true},
		{[]byte{0xA3}, nil, true},
		{[]byte{0xA3, 0xEC}, &x.all[1], true},
		{[]byte{0xA3, 0x0D}, nil, true},
		{[]byte{1, 0}, nil, false},
	} {
		if o, known := x.find(test.cdb); o != test.found || known != test.known {
			t.Errorf("% X: %v, %v", test.cdb, o, known)
		}
	}
	for _, test := range []struct {
		option, opcode byte
		action         uint16
		want           string // "" when it can not be
	}{
		{1, 0, 0, "00 03 0006 000000000000"},
		{1, 0, 7, "00 03 0006 000000000000"},
		{3, 0, 7, "00 01 0000"},
		{2, 0, 0, ""},
		{1, 0xA3, 0, ""},
		{2, 0xA3, 0x0C, "00 03 000C A30C87FFFFFF010203040000"},
		{3, 0xA3, 0x2C, "00 01 0000"},
		{3, 9, 0, "00 01 0000"},
		{4, 0, 0, ""},
	} {
		p, ok := x.appendReport(nil, test.option, test.opcode, test.action, false)
		if ok != (test.want != "") {
			t.Errorf("%+v: %v", test, ok)
		}
		wantHex(t, p, test.want)
	}
	defer func() {
		if recover() == nil {
			t.Error("a code that stands twice is accepted")
		}
	}()
	newOperationList([]operation{plainOperation, plainOperation})
}

func TestBadBit(t *testing.T) {
	for _, test := range []struct {
		cdb     []byte
		at, bit int
		bad     bool
	}{
		{[]byte{0xA3, 0x0C, 0x87, 0xFF, 0xFF, 0xFF, 1, 2, 3, 4, 0, 0xFF}, 0, 0, false},
		{[]byte{0xA3, 0x4C, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}, 0, 0, false}, // ignored
		{[]byte{0xA3, 0x8C, 0xFF, 0, 0, 0, 0, 0, 0, 0, 0, 0}, 1, 7, true},
		{[]byte{0xA3, 0x0C, 0x18, 0, 0, 0, 0, 0, 0, 0, 0, 0}, 2, 4, true},
		{[]byte{0xA3, 0x0C, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0}, 10, 0, true},
	} {
		if field, bad := actionOperation.badBit(test.cdb); bad != test.bad || bad && field != sense.InCDB(test.at, test.bit) {
			t.Errorf("% X: %+v, %v", test.cdb, field, bad)
		}
	}
}
