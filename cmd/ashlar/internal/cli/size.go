package cli

import "github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"

// sizeFlag is a flag whose value is a number of bytes.
type sizeFlag uint64

// Set, String and Type implement pflag.Value.
func (z *sizeFlag) Set(s string) error {
	n, err := format.ParseSize(s)
	*z = sizeFlag(n)
	return err
}

func (z *sizeFlag) String() string { return format.Size(uint64(*z)) }

// Type names the value in the help text.
func (z *sizeFlag) Type() string { return "SIZE" }
