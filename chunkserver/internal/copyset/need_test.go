package copyset

import "testing"

func TestNeed(t *testing.T) {
	for _, x := range []struct {
		op             Op
		offset, length uint32
		need, payload  int64
	}{
		{OpWrite, 4096, 8192, 8192, 8192},
		{OpWrite, 3584, 1024, 8192, 8192},
		{OpCompareAndWrite, 512, 512, 4096, 4096},
		{OpWriteZeroes, 4096, 1 << 20, 0, 0},
		{OpWriteZeroes, 512, 1 << 20, 8192, 0},
		{OpFill, 0, 1 << 20, 1 << 20, 0},
		{OpDiscard, 512, 1 << 20, 0, 0},
	} {
		c := Command{Op: x.op, Offset: x.offset, Length: x.length}
		if need, payload := c.Need(), PayloadNeed(c.AppendTo(nil)); need != x.need || payload != x.payload {
			t.Errorf("%+v: %d and %d", x, need, payload)
		}
	}
}
